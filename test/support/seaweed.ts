/** A real S3 server, SeaweedFS, on free ports. Its certificate is signed by the CA in certs/. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { AwsClient } from 'aws4fetch';
import { freePort } from './free-port.ts';

const support = (name: string) => join(import.meta.dirname, name);
const keys = { AWS_ACCESS_KEY_ID: 'key', AWS_SECRET_ACCESS_KEY: 'secret' };

export type Seaweed = Awaited<ReturnType<typeof startSeaweed>>;

/** `weed` has to be on the PATH. It stores its data in `directory`, and has the bucket `plain`. */
export async function startSeaweed(directory: string) {
  const credentials = [{ accessKey: 'key', secretKey: 'secret' }];
  const identities = [{ name: 'test', credentials, actions: ['Admin'] }];
  writeFileSync(join(directory, 's3.json'), JSON.stringify({ identities }));
  const flags: Record<string, string | number> = {
    dir: directory,
    ip: '127.0.0.1',
    'master.telemetry': 'false',
    'master.volumeSizeLimitMB': 64,
    'volume.max': 50,
    'volume.minFreeSpace': 0,
    s3: 'true',
    's3.config': 's3.json',
    's3.port.iceberg': 0,
    's3.localSocket': 's3.sock',
    'filer.localSocket': 'filer.sock',

    's3.cert.file': support('certs/server.pem'),
    's3.key.file': support('certs/server.key'),
    's3.port.https': await freePort(),
  };
  for (const part of ['master', 'volume', 'filer', 's3'])
    for (const port of ['port', 'port.grpc']) flags[`${part}.${port}`] = await freePort();
  const args = Object.entries(flags).map(([name, value]) => `-${name}=${value}`);
  const weed = spawn('weed', ['server', ...args], { cwd: directory, stdio: 'ignore' });
  const ended = once(weed, 'exit');
  const stop = () => Promise.all([weed.kill('SIGKILL'), ended]);
  const http = `http://127.0.0.1:${flags['s3.port']}`;
  const https = `https://127.0.0.1:${flags['s3.port.https']}`;

  async function request(method: string, path: string, headers = {}, body = '') {
    const client = new AwsClient({ accessKeyId: 'key', secretAccessKey: 'secret', service: 's3' });
    const response = await fetch(await client.sign(`${http}/${path}`, { method, headers, body }));
    if (!response.ok) throw new Error(`${method} ${path}: ${await response.text()}`);
  }

  for (const untilMs = Date.now() + 60_000; ; await sleep(250)) {
    if (weed.exitCode !== null) throw new Error(`weed exited with ${weed.exitCode}`);
    try {
      await request('PUT', 'plain');
      return { http, https, keys, request, stop };
    } catch (error) {
      if (Date.now() < untilMs) continue;
      await stop();
      throw error;
    }
  }
}
