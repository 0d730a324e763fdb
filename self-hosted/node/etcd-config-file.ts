/** etcd's --config-file: a YAML file whose keys are, with few exceptions, the names of flags. */

import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { type Command, Option } from 'commander';
import { normalizeYaml, pastingAdvice } from '../../src/common/util/pasted-yaml.ts';
import { encodingOf, notText } from '../../src/common/util/text.ts';
import { isProtection, verdictOn } from './unsupported-flags.ts';

/** The prefix of the flags that each nested block stands for. */
const blocks = new Map([
  ['client-transport-security', ''],
  ['peer-transport-security', 'peer-'],
]);
/** etcd reads these only inside a block. */
const tlsKey = /^(peer-)?(cert-file|key-file|trusted-ca-file|client-cert-auth)$/;
/** In the file, a duration can be a number of nanoseconds. */
const durationKey = /^grpc-keepalive-|watch-progress-notify-interval$/;
const peerFlag = /^(name$|peer-|listen-peer-urls$|initial-advertise-peer-urls$)/;

export interface ConfigFile {
  /** By commander's attribute names, as if they had been given on the command line. */
  readonly flags: Record<string, string>;
  /** Settings that have no effect. */
  readonly ignored: readonly string[];
}

/** Throws a message that names the file. */
export function readConfigFile(path: string, command: Command): ConfigFile {
  // Loaded on demand, so that it does not slow down the start of every command.
  const { parse }: typeof import('yaml') = createRequire(import.meta.url)('yaml');
  let text = '';
  try {
    const bytes = readFileSync(path);
    // A comment in another encoding does no harm, so invalid bytes are replaced.
    text = new TextDecoder(encodingOf(bytes)).decode(bytes);
    if (text.includes('\0')) throw new Error(`it ${notText}`);
    return flagsOf(parse(normalizeYaml(text), { merge: true }) ?? {}, command);
  } catch (error) {
    const [reason] = (error as Error).message.split(/:?\n/);
    throw new Error(`--config-file ${path}: ${reason}${pastingAdvice(text)}`);
  }
}

function flagsOf(document: unknown, command: Command): ConfigFile {
  const settings = [...settingsOf(document)].filter(({ value }) => value !== '');
  // A file that has lost its content or its line ends would start a server without its protections.
  if (settings.length === 0) throw new Error('it has no settings; add one, or omit the flag');
  const valueOfFlag = (flag: string) => settings.find((setting) => setting.flag === flag)?.value;
  // Without a list of nodes, etcd runs standalone. So does Quorate, which then has no peer address.
  const isStandalone =
    !valueOfFlag('initial-cluster') && valueOfFlag('initial-cluster-state') !== 'existing';
  const flags: Record<string, string> = {};
  const ignored: string[] = [];
  for (const { key, flag, value } of settings) {
    const option = command.options.find(({ long }) => long === `--${flag}`);
    const verdict = option ? null : verdictOn(flag, value);
    if (verdict?.isSafeToDrop === false)
      throw new Error(`Quorate does not support ${key}. ${verdict.advice}`);
    if (!option || tlsKey.test(key) || (isStandalone && peerFlag.test(flag))) ignored.push(key);
    else flags[option.attributeName()] = value;
  }
  for (const { key, value } of settings.filter(({ key }) => tlsKey.test(key))) {
    const isInBlock = flags[new Option(`--${key}`).attributeName()] === value;
    if (isInBlock || !isProtection(key, value, flags)) continue;
    const block = key.startsWith('peer-') ? 'peer' : 'client';
    throw new Error(
      `${key} has no effect at the top level; set ${key.replace('peer-', '')} under ${block}-transport-security instead`,
    );
  }
  if (flags.initialClusterState === 'existing' && flags.initialCluster === undefined)
    throw new Error('initial-cluster-state: existing requires initial-cluster');
  return { flags, ignored };
}

function* settingsOf(document: unknown) {
  for (const [key, value] of entriesOf(document, 'the file')) {
    const prefix = blocks.get(key);
    if (prefix === undefined) {
      yield { key, flag: key, value: flagValue(key, value) };
      continue;
    }
    for (const [name, inner] of entriesOf(value ?? {}, key)) {
      const flag = name.startsWith('allowed-')
        ? `${prefix || 'client-'}cert-${name}`
        : prefix + name;
      yield { key: `${key}.${name}`, flag, value: flagValue(name, inner) };
    }
  }
}

function entriesOf(value: unknown, description: string): [string, unknown][] {
  if (typeof value !== 'object' || value === null || Array.isArray(value))
    throw new Error(`${description} must consist of "key: value" lines`);
  return Object.entries(value);
}

/** Returns an empty string if the setting is not set. */
function flagValue(key: string, value: unknown): string {
  if (value === null) return '';
  if (typeof value === 'number' && durationKey.test(key))
    return value === 0 ? '' : `${Math.ceil(value / 1e6)}ms`;
  if (Array.isArray(value)) return value.join(',');
  if (typeof value === 'object') return Object.keys(value).length > 0 ? JSON.stringify(value) : '';
  // etcd's parser reads YAML 1.1, where these words are booleans.
  if (/client-cert-auth$|auto-tls$|^force-new-cluster$/.test(key))
    return String(value)
      .replace(/^(y|yes|on)$/i, 'true')
      .replace(/^(n|no|off)$/i, 'false');
  return String(value).trim();
}
