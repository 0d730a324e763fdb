/**
 * Which peer URLs name a slot, and which are invalid. test/methods/conformance/bad-input covers etcd's own
 * validation.
 */
import { describe, expect, it } from 'vitest';
import { parsePeerUrls } from '../../src/common/etcd/peer-urls.ts';
import { hintOf } from '../../src/common/placement/location-hints.ts';

describe('peer URLs', () => {
  it.each([
    [['http://place-4:2380'], 4, null],
    [['https://place-4.weur:1'], 4, 'weur'],
    [['HTTP://PLACE-4:1'], 4, null],
    [['http://place-999.apac-ne:2380'], 999, 'apac-ne'],
    [['http://10.0.0.1:2380', 'http://place-7:2380', 'https://place-7.me:2380'], 7, null],
  ])('%j name slot %d', (urls, slot, hint) => {
    expect(parsePeerUrls(urls)).toMatchObject({ place: slot, hint });
  });

  it.each([
    ['http://10.0.0.1:2380'],
    ['http://place-4.example.com:2380'],
    ['http://placeholder:2380'],
    ['http://user:pw@place-4:2380'],
    ['http://[::1]:2380'],
    ['http://h:'],
    ['http://:1'],
    ['http://h:99999?q#f'],
    ['unix://h:1'],
  ])('%s names no slot', (url) => {
    expect(parsePeerUrls([url])).toMatchObject({ place: null, urls: [url] });
  });

  it.each([
    [['http://place-0:1']],
    [['http://place-04:1']],
    [['http://place-10000:1']],
    [['http://place-4.mars:1']],
    [['http://place-4.:1']],
    [['http://place-4:1', 'http://place-5:1']],
    [['http://place-4:1', 'nope']],
    [[`http://${'a'.repeat(20_000)}:1`]],
    [[]],
  ])('%j are invalid', (urls) => {
    expect(parsePeerUrls(urls)).toBeNull();
  });

  it('are trimmed, and their scheme is lowercased', () => {
    expect(parsePeerUrls([' HTTPS://A:1\n'])?.urls).toEqual(['https://A:1']);
  });
});

describe('LOCATION_HINTS', () => {
  it('gives each slot its hint, and ignores invalid entries', () => {
    const list = '1=weur, 2=enam,3=mars,4,=afr';
    expect([1, 2, 3, 4, 12].map((slot) => hintOf(list, slot))).toEqual([
      'weur',
      'enam',
      null,
      null,
      null,
    ]);
    expect(hintOf(undefined, 1)).toBeNull();
  });
});
