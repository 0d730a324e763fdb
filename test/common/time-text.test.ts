/** The spellings of times and durations that the API and the CLI accept. */
import { expect, test } from 'vitest';
import { durationMs, parsePointInTime } from '../../src/common/util/parse-time.ts';

const noon = Date.UTC(2026, 11, 21, 12);
const minute = 60_000;
const day = 1_440 * minute;

test.each([
  ...['now', '2026-12-21 12:00', '2026-12-21t12:00:00z', '2026-12-21 12:00 UTC', '2026-12-21T12Z'],
  ...['2026-12-21T17:30 05:30', '2026-12-21T04:00-0800', '2026-12-21 13:00:00+01'],
  ...['2026-12-21 13:00:00 +0100 CET', '2026/12/21 12:00', '2026-12-21 9:00 -03:00'],
  ...['20261221T120000Z', '2026-12-21T120000Z', '@1797854400', ' 2026-12-21T12:00Z\r\n'],
  ...['Mon, 21 Dec 2026 12:00:00 GMT', 'Mon Dec 21 12:00:00 UTC 2026'],
  ...['Mon Dec 21 13:00:00 2026 +0100', 'December 21, 2026 12:00 PM', '2026-12-21 1:00pm +01'],
  'Mon Dec 21 2026 13:00:00 GMT+0100 (Central European Standard Time)',
])('%j is noon', (text) => {
  expect(parsePointInTime(text, noon)).toEqual({ timeMs: noon });
});

test.each(['2026-12-21', '2026/12/21', '21 Dec 2026', 'Dec 21, 2026', 'Today', '2026-12-21Z'])(
  '%j is a whole day',
  (text) => expect(parsePointInTime(text, noon)).toEqual({ timeMs: noon - day / 2, isDay: true }),
);

test.each([
  ['42', { revision: 42 }],
  ['yesterday', { timeMs: noon - 1.5 * day, isDay: true }],
  ['2026-12-21T12:00:00.1239Z', { timeMs: noon + 123 }],
  ['2026-12-21 12:00 AM', { timeMs: noon - day / 2 }],
  ['7d', { timeMs: noon - 7 * day }],
  ['1w', { timeMs: noon - 7 * day }],
])('%j is %j', (text, expected) => {
  expect(parsePointInTime(text, noon)).toEqual(expected);
});

test.each(['90m', '1h30m', '1.5h', '-90m', 'now-90m', '90 minutes ago', '1 hour 30 min ago'])(
  '%j is 90 minutes ago',
  (text) => expect(parsePointInTime(text, noon)).toEqual({ timeMs: noon - 90 * minute }),
);

test.each([
  ...['0', '', '12:00', '2026-13-01', '2026-02-29', '2026-12-21T25:00Z', '21.12.2026'],
  ...['01/02/2026', '2026-12-21T12:00+99:00', '2026-12-21 12:00 CST', '2026-12-21 13:00 PM'],
  ...['2026-12-21 1200', '21 Foo 2026', '99999999d', '1M', '1 month ago', '9007199254740993'],
])('%j is rejected', (text) => {
  expect(parsePointInTime(text, noon)).toBeNull();
});

test.each(['', '30', '-1s', '1h30', 's', '1e3s', '1,5h'])('%j is not a duration', (text) => {
  expect(durationMs(text)).toBeNaN();
});
