/** A server is open only where its operator plainly meant that. */

import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { prefixedVariables } from '../../../cli/system/environment.ts';
import { devVariables, savedAccess } from '../../../scripts/dev/variables.ts';
import { decideAccess, type Listeners } from '../../../self-hosted/node/serve/access.ts';

const at = (host: string, isSecure = false) => ({ host, port: 1, isSecure });
const local: Listeners = {
  clients: [at('127.0.0.1'), at('::1')],
  httpOnly: at('localhost'),
  advertised: [],
  certificates: 'none',
};
const decide = (env: object, listeners: Partial<Listeners> = {}) =>
  decideAccess(env as NodeJS.ProcessEnv, { ...local, ...listeners });

describe('quorate serve', () => {
  it.each([{}, { API_TOKEN: '' }, { CORS_ORIGINS: '*' }])('is open locally with %j', (env) => {
    const advertised = [at('kv.internal'), at('fd00::1')];
    const openHosts = ['kv.internal', '[fd00::1]'];
    expect(decide(env, { advertised })).toEqual({ openDefault: true, openHosts });
  });

  it.each([{ API_TOKEN: 's' }, { JWT_KEYS: 'https://id.test' }])('is closed with %j', (env) => {
    expect(decide(env)).toEqual({ openDefault: false });
    expect(decide(env, { clients: [at('0.0.0.0')] })).toEqual({ openDefault: false });
    expect(decide({ ...env, OPEN_DEFAULT: 'true' })).toEqual({ openDefault: true });
  });

  it.each([
    { clients: [at('127.0.0.1'), at('10.0.0.1')] },
    { clients: [at('0.0.0.0', true)] },
    { httpOnly: at('::') },
    { clients: [], httpOnly: at('kv.example') },
  ])('exits without credentials at %j, unless OPEN_DEFAULT is set', (listeners) => {
    expect(() => decide({ API_TOKEN: '' }, listeners)).toThrow(/API_TOKEN.*OPEN_DEFAULT=false/);
    expect(decide({ OPEN_DEFAULT: 'true' }, listeners)).toEqual({ openDefault: true });
    expect(decide({ OPEN_DEFAULT: 'false' }, listeners)).toEqual({ openDefault: false });
  });

  it("gives the CLI's token to no stranger's gRPC calls", () => {
    const env = { API_TOKEN: 's', QUORATE_TOKEN: 's' };
    for (const listeners of [
      { clients: [at('127.0.0.1'), at('0.0.0.0')] },
      { clients: [at('10.0.0.1', true)] },
      { clients: [at('10.0.0.1')], httpOnly: at('10.0.0.1', true), certificates: 'admit' as const },
    ]) {
      for (const OPEN_DEFAULT of ['', 'false'])
        expect(() => decide({ ...env, OPEN_DEFAULT }, listeners)).toThrow('Unset QUORATE_TOKEN');
      expect(decide({ ...env, OPEN_DEFAULT: 'true' }, listeners)).toEqual({ openDefault: true });
    }
    expect(decide(env, { httpOnly: at('0.0.0.0') })).toEqual({ openDefault: false });
    for (const certificates of ['admit', 'selectTenant'] as const)
      expect(decide(env, { clients: [at('0.0.0.0', true)], certificates })).toEqual({
        openDefault: false,
      });
  });

  it('is open only to the holders of a client certificate', () => {
    const tls = { clients: [at('0.0.0.0', true)], certificates: 'admit' } as const;
    expect(decide({}, tls)).toEqual({ openDefault: true, closesHttpPort: true });
    for (const httpOnly of [null, at('0.0.0.0', true)])
      expect(decide({}, { ...tls, httpOnly })).toEqual({
        openDefault: true,
        closesHttpPort: false,
      });
    expect(decide({}, { ...tls, certificates: 'selectTenant' })).toEqual({ openDefault: false });
    expect(() => decide({}, { certificates: 'admit' })).toThrow('Use https URLs');
  });
});

describe('a variable with the prefix QUORATE_', () => {
  it('stands for its short name, unless Kubernetes may have set it', () => {
    const env = {
      QUORATE_API_TOKEN: 's',
      QUORATE_AWS_REGION: 'auto',
      QUORATE_MEMBERS: '',
      QUORATE_PORT: 'tcp://10.0.0.1:2379',
      QUORATE_HOST: 'a',
      QUORATE_DATA_DIR: 'a',
    };
    expect(prefixedVariables(env)).toEqual({ API_TOKEN: 's', AWS_REGION: 'auto' });
  });

  it('must equal the short one', () => {
    for (const API_TOKEN of ['', 'a'])
      expect(prefixedVariables({ API_TOKEN, QUORATE_API_TOKEN: 'a' })).toEqual({ API_TOKEN: 'a' });
    expect(() => prefixedVariables({ API_TOKEN: 'b', QUORATE_API_TOKEN: 'a' })).toThrow(
      'API_TOKEN and QUORATE_API_TOKEN have different values; unset one of them',
    );
  });
});

describe('npm start', () => {
  const accessOf = (env: object, saved = {}) => {
    const { variables } = devVariables(env as NodeJS.ProcessEnv, saved);
    return [variables.OPEN_DEFAULT, variables.OPEN_HOSTS];
  };

  it.each([
    [{ API_TOKEN: '' }, ['true', 'localhost']],
    [{ API_TOKEN: 's' }, ['false', '']],
    [{ QUORATE_API_TOKEN: 's' }, ['false', '']],
    [{ JWT_KEYS: 'https://id.test' }, ['false', '']],
    [{ API_TOKEN: 's', OPEN_DEFAULT: 'true' }, ['true', '']],
    [{ QUORATE_OPEN_DEFAULT: 'false' }, ['false', '']],
  ])('with %j has the access %j', (env, expected) => {
    expect(accessOf(env)).toEqual(expected);
  });

  it.each([
    ['.dev.vars', 'API_TOKEN=', 'true'],
    ['.dev.vars', 'QUORATE_API_TOKEN="s"', 'false'],
    ['.dev.vars', 'OPEN_DEFAULT=false', 'false'],
    ['.env', 'API_TOKEN=s', 'false'],
  ])('follows %s with %s', (name, text, openDefault) => {
    const directory = mkdtempSync(join(tmpdir(), 'quorate-dev-vars-'));
    onTestFinished(() => rmSync(directory, { recursive: true }));
    writeFileSync(join(directory, name), text);
    expect(accessOf({}, savedAccess(directory))[0]).toBe(openDefault);
  });
});
