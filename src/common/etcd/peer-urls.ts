/**
 * Parses members' peer URLs as etcd 3.5 does. Some URLs name a slot (docs/reference/compatibility.md#cluster):
 * `http://place-4:2380`, or `http://place-4.weur:2380` with a location hint.
 */
import { isLocationHint, type LocationHint } from '../placement/location-hints.ts';

/** The highest slot that a URL can name. Slots from 1001 up are on nodes that joined later. */
export const slotMax = 9_999;

export interface PeerUrls {
  /** The URLs in etcd's form. */
  readonly urls: readonly string[];
  /** The slot that the URLs name, or null if they name none. */
  readonly place: number | null;
  /** The region in which the slot's object is created. */
  readonly hint: LocationHint | null;
}

/** The total length of a member's URLs. etcd limits only the size of the request. */
const urlCharactersMax = 16_384;

/**
 * Returns null if etcd would report "given member URLs are invalid", or if the URLs name two slots
 * or one that cannot exist.
 */
export function parsePeerUrls(given: readonly string[]): PeerUrls | null {
  const urls = given.map(canonical);
  if (urls.length === 0 || !urls.every((url) => url !== null)) return null;
  if (urls.reduce((sum, url) => sum + url.length, 0) > urlCharactersMax) return null;
  const named = urls.map(slotIn);
  if (named.includes('none such')) return null;
  const slots = named.filter((one) => one !== null && one !== 'none such');
  const [first] = slots;
  if (slots.some(({ place: slot }) => slot !== first?.place)) return null;
  return { urls, place: first?.place ?? null, hint: first?.hint ?? null };
}

/** Whether a member has this node's URL. The list of nodes stores origins, and a member keeps the URLs as they were typed. */
export function hasNodeUrl(peerUrls: readonly string[], nodeUrl: string): boolean {
  return peerUrls.some((url) => URL.canParse(url) && new URL(url).origin === nodeUrl);
}

/** The default peer URL of a slot. */
export function urlOfSlot(slot: number): string {
  return `http://place-${slot}:2380`;
}

export function nameOfSlot(slot: number): string {
  return `place-${slot}`;
}

/** Returns NaN if this is not the name of a slot. */
export function slotOfName(name: string): number {
  return Number(/^place-(\d+)$/.exec(name)?.[1]);
}

/** Scheme, authority, then query and fragment. A path is not allowed. */
const urlPattern =
  /^(https?|unixs?):\/\/(?:([^@/?#]*)@)?(\[[^\]/?#@]*\]|[^:[\]/?#@]*):(\d*)(\?[^#]*)?(#.*)?$/i;
const userCharacters = /^(?:[\w.~!$&'()*+,;=:-]|%[0-9a-f]{2})*$/i;
/** Other bytes of a host must be escaped; escaped ASCII is refused. */
const hostCharacters = /^(?:[\w.~!$&'()*+,;=:<>"[\]-]|[^\0-\x7f]|%[89a-f][0-9a-f]|%25)*$/i;
const badEscape = /%(?![0-9a-f]{2})/i;
// biome-ignore lint/suspicious/noControlCharactersInRegex: Go's url.Parse refuses them
const control = /[\0-\x1f\x7f]/;

/**
 * Follows Go's url.Parse and net.SplitHostPort, which etcd uses. Returns null if they would reject
 * the URL.
 */
function canonical(given: string): string | null {
  const url = given.trim();
  const match = control.test(url) ? null : urlPattern.exec(url);
  if (match === null) return null;
  const [, scheme = '', user = '', host = '', port = '', query = '', fragment = ''] = match;
  if (!userCharacters.test(user) || !hostCharacters.test(host)) return null;
  if (badEscape.test(fragment)) return null;
  const at = user === '' ? '' : `${user}@`;
  return `${scheme.toLowerCase()}://${at}${host}:${port}${query}${fragment}`;
}

const slotUrlPattern = /^https?:\/\/place-(\d+)(?:\.([^.:]*))?:/i;

/**
 * Returns null if the URL names no slot, and 'none such' for a typo, which must not become a member
 * that never starts.
 */
function slotIn(url: string): { place: number; hint: LocationHint | null } | 'none such' | null {
  const match = slotUrlPattern.exec(url);
  if (match === null) return null;
  const [, digits = '', hint] = match;
  const slot = Number(digits);
  if (String(slot) !== digits || slot < 1 || slot > slotMax) return 'none such';
  if (hint === undefined) return { place: slot, hint: null };
  return isLocationHint(hint) ? { place: slot, hint } : 'none such';
}
