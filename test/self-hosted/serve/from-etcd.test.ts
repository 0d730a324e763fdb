/** Moving from etcd: its flags, and the systemd unit. */
import { spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { Program } from '../../support/program.ts';

const page = (name: string) =>
  readFileSync(join(import.meta.dirname, '..', '..', '..', 'docs', name), 'utf8');

it("etcd's flags take effect as in etcd, or are logged as ignored", {
  tags: 'long',
}, async () => {
  const urls = 'http://127.0.0.1:0,http://127.0.0.1:0';
  const flags = ['--quota-backend-bytes=123456789', '--heartbeat-interval=100', '--enable-v2'];
  const args = ['--listen-client-urls', urls, ...flags];
  const program = Program.start('scripts/serve.ts', { env: { PORT: '0' }, args });
  try {
    const listening = (await program.waitForOutput(/listening on (\S+)/)).split(',');
    expect(listening).toHaveLength(2);
    for (const url of listening)
      expect((await fetch(`${url}/v1/kv/a`, { method: 'PUT', body: 'x' })).ok).toBe(true);
    const metrics = await (await fetch(`${listening[0]}/metrics`)).text();
    expect(metrics).toMatch(/^etcd_server_quota_backend_bytes\S* 123456789$/m);
    expect(program.printed()).toContain(
      'Ignoring etcd flags that have no effect in Quorate: --enable-v2 --heartbeat-interval\n',
    );
    expect(program.printed()).toContain('they adapt to slow disks and links');
    expect(await program.stop('SIGTERM')).toBe(0);
  } finally {
    await program.stop('SIGKILL');
  }
});

const hasSystemd = spawnSync('systemd-analyze', ['--version']).status === 0;

it.skipIf(!hasSystemd)(
  'the systemd unit in docs/operate/self-hosting.md passes systemd-analyze verify',
  () => {
    const unit = /```ini\n(.*?)```/s.exec(page('operate/self-hosting.md'))?.[1] ?? '';
    expect(unit).toContain('ExecStart=');
    const directory = mkdtempSync(join(tmpdir(), 'quorate-unit-'));
    const file = join(directory, 'quorate.service');
    writeFileSync(file, unit);
    const { status, stdout, stderr } = spawnSync('systemd-analyze', ['verify', file]);
    rmSync(directory, { recursive: true });
    expect([status, String(stdout), String(stderr)]).toEqual([0, '', '']);
  },
);
