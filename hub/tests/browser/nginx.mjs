// Runs nginx, with the configurations that the manual gives.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import path from 'node:path';
import { root, until } from './support.mjs';

/**
 * The first block of code in this language on a page of the manual.
 * @param {string} page
 * @param {string} language
 */
export function recipe(page, language) {
  const [, rest] = readFileSync(path.join(root, 'docs', page), 'utf8').split('```' + language);
  return rest?.split('```')[0] ?? assert.fail(`${page} has no ${language}`);
}

/**
 * Starts nginx, and waits until it listens.
 * @param {import('node:test').TestContext} t nginx is killed after this test.
 * @param {string} folder For its files.
 * @param {number} port
 * @param {string} servers The contents of the `http` block.
 */
export async function startNginx(t, folder, port, servers) {
  const [config, log] = ['conf', 'log'].map((ending) => path.join(folder, `nginx-${port}.${ending}`));
  const paths = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((name) => `${name}_temp_path ${name};`);
  // Without a master process nginx keeps its user, but it looks the name up, and its default may not exist.
  writeFileSync(config, `daemon off; master_process off; user root; pid nginx-${port}.pid; events { worker_connections 8192; }
    http { access_log off; ${paths.join(' ')} ${servers} }`);
  const nginx = spawn('nginx', ['-p', folder, '-c', config, '-e', log], { stdio: 'ignore' });
  t.after(() => nginx.kill('SIGKILL'));
  await until('nginx listens', () => {
    if (nginx.exitCode !== null) assert.fail(readFileSync(log, 'utf8'));
    return once(connect(port, '127.0.0.1').end(), 'connect');
  });
}
