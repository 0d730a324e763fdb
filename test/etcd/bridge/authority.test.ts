/** Tests which of a client's first frames reach gRPC, and how they are rewritten. */
import { Socket } from 'node:net';
import { describe, expect, it, vi } from 'vitest';
import {
  HandshakeParser,
  handshakeBytesMax,
} from '../../../etcd/node/bridge/listener/authority.ts';
import { Handshakes } from '../../../etcd/node/bridge/listener/handshakes.ts';
import { clientPreface, flags, http2Frame } from '../../support/http2-frames.ts';

const ack = http2Frame('settings', { flag: flags.ack });
const ping = http2Frame('ping', { payload: Buffer.alloc(8) });

/**
 * The fields before the authority are POST, http and a path. After it comes `te: trailers`, with
 * indexing.
 */
const before = Buffer.concat([Buffer.of(0x83, 0x86, 0x44, 2), Buffer.from('/a')]);
const after = Buffer.concat([
  Buffer.of(0x40, 2),
  Buffer.from('te'),
  Buffer.of(8),
  Buffer.from('trailers'),
]);

/** `value` includes its length prefix. */
const call = (value: Buffer, flag: number = flags.endHeaders) =>
  http2Frame('headers', {
    stream: 1,
    flag,
    payload: Buffer.concat([before, Buffer.of(0x41), value, after]),
  });
const plain = (text: string) => Buffer.concat([Buffer.of(text.length), Buffer.from(text)]);
/** `http://127.0.0.1:31009`, Huffman-coded as etcdctl 3.4 sends it. */
const huffmanCoded = Buffer.from('909d29aee30c044eae05c0b86e321001ff', 'hex');

/** Returns the parser's actions, and the bytes that gRPC gets. */
function parse(...chunks: Buffer[]): [steps: string, received: Buffer] {
  const parser = new HandshakeParser();
  const steps = chunks.map((data) => parser.receive(data));
  return [steps.join(' '), parser.received];
}

describe('an authority that nghttp2 refuses is replaced by a valid one of the same length', () => {
  it.each([
    ['Huffman-coded', huffmanCoded, 22],
    ['with a #', plain('#initially=[127.0.0.1:1]'), 24],
    ['with a long value', Buffer.concat([Buffer.of(127, 0x81, 1), Buffer.alloc(256, '/')]), 256],
  ])('%s', (_, value, length) => {
    const size = length < 127 ? Buffer.of(length) : Buffer.of(127, 0x81, 1);
    const rewritten = call(Buffer.concat([size, Buffer.alloc(length, 'x')]));
    const data = http2Frame('data', { stream: 1, payload: Buffer.from('/#') });
    const [steps, received] = parse(clientPreface, ack, Buffer.concat([call(value), data]));
    expect(steps).toBe('greet rest pass');
    expect(received).toEqual(Buffer.concat([clientPreface, rewritten, data]));
  });

  it('when it arrives byte by byte', () => {
    const whole = Buffer.concat([clientPreface, ack, call(huffmanCoded)]);
    const [steps, received] = parse(...[...whole].map((byte) => Buffer.of(byte)));
    expect(steps).toMatch(/^(wait )+greet (wait )+rest (wait )+pass$/);
    expect(received).toEqual(parse(Buffer.concat([clientPreface, call(huffmanCoded)]))[1]);
  });
});

it('hands a connection to gRPC as soon as its first call arrives, without a timer', () => {
  const socket = new Socket();
  const write = vi.spyOn(socket, 'write').mockReturnValue(true);
  const handOver = vi.fn();
  new Handshakes(handOver, 60_000).take(socket, clientPreface);
  expect(write).toHaveBeenCalledOnce();
  socket.emit('data', ack);
  expect(handOver).not.toHaveBeenCalled();
  socket.emit('data', call(huffmanCoded));
  expect(handOver).toHaveBeenCalledExactlyOnceWith(socket);
  socket.destroy();
});

describe('other input is passed on unchanged:', () => {
  const push = http2Frame('settings', { payload: Buffer.of(0, 2, 0, 0, 0, 0) });
  const preface = clientPreface.subarray(0, -9);
  it.each([
    ['a valid authority', [clientPreface, ack, call(plain('[::1]:2379'))]],
    ['a ping', [clientPreface, ack, ping]],
    ['headers with a continuation', [clientPreface, ack, call(huffmanCoded, flags.none)]],
    ['headers that are padded', [clientPreface, ack, call(huffmanCoded, flags.endHeaders | 8)]],
    ['truncated headers', [clientPreface, ack, call(Buffer.of(0xff, 0xff, 0xff, 0xff))]],
    ['a frame that is too large', [clientPreface, ack, Buffer.of(0, 0x40, 1, 0, 0, 0, 0, 0, 1)]],
    ['the frames of non-Go clients', [Buffer.concat([preface, push, call(huffmanCoded)])]],
  ])('%s', (_, chunks) => {
    const [steps, received] = parse(...chunks);
    expect(steps).toMatch(/^(greet rest )?pass$/);
    expect(received).toEqual(Buffer.concat(chunks.filter((chunk) => chunk !== ack)));
  });
});

describe('a client that does not wait for SETTINGS', () => {
  it('is sent no SETTINGS if it calls at once, and its acknowledgements are passed on', () => {
    const [steps, received] = parse(Buffer.concat([clientPreface, call(plain('a')), ack]));
    expect(steps).toBe('pass');
    expect(received).toEqual(Buffer.concat([clientPreface, call(plain('a')), ack]));
  });

  it('is not handed to gRPC until it has acknowledged the SETTINGS that it was sent', () => {
    const [steps, received] = parse(clientPreface, call(plain('a')), ping, ack);
    expect(steps).toBe('greet wait wait pass');
    expect(received).toEqual(Buffer.concat([clientPreface, call(plain('a')), ping]));
  });

  it('is handed to gRPC without an acknowledgement once it exceeds the byte limit', () => {
    const data = http2Frame('data', { stream: 1, payload: Buffer.alloc(16_384) });
    const many = Array.from({ length: handshakeBytesMax / 16_384 }, () => data);
    expect(parse(clientPreface, ...many)[0]).toMatch(/^greet (wait )+pass$/);
  });
});
