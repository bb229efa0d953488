// Generates TypeScript from the OpenAPI document of `examples/shop`, compiles `shop-client.ts` with it, and buys tea.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { copyFileSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import openapiTS, { astToString } from 'openapi-typescript';
import ts from 'typescript';
import { built, root, until } from './support.mjs';

/**
 * Compiles the client in `folder` against a document, and returns the compiler's errors.
 * @param {string} folder
 * @param {import('openapi-typescript').OpenAPI3} document
 */
async function compile(folder, document) {
  const [here, client] = [path.join(root, 'hub/tests/browser'), path.join(folder, 'shop-client.ts')];
  symlinkSync(path.join(here, 'node_modules'), path.join(folder, 'node_modules'), 'junction');
  copyFileSync(path.join(here, 'shop-client.ts'), client);
  writeFileSync(path.join(folder, 'package.json'), '{"type": "module"}');
  writeFileSync(path.join(folder, 'shop-api.ts'), astToString(await openapiTS(document)));
  const options = { strict: true, skipLibCheck: true, types: [], target: ts.ScriptTarget.ES2023, module: ts.ModuleKind.NodeNext };
  const host = ts.createCompilerHost(options);
  const program = ts.createProgram([client], options, host);
  return ts.formatDiagnostics([...ts.getPreEmitDiagnostics(program), ...program.emit().diagnostics], host);
}

test('a generated client rejects a wrong field, and places an order', { timeout: 240_000 }, async (t) => {
  const cwd = mkdtempSync(path.join(tmpdir(), 'shop-'));
  const shop = spawn(built('shop'), ['--port', '0'], { cwd, stdio: ['ignore', 'pipe', 'inherit'] });
  t.after(() => {
    shop.kill('SIGKILL');
    rmSync(cwd, { recursive: true, force: true, maxRetries: 5 });
  });
  const line = await createInterface(shop.stdout)[Symbol.asyncIterator]().next();
  const [url, token] = String(line.value).replace(/.* /, '').split('/#');
  const answer = await fetch(`${url}/openapi.json`, { headers: { authorization: `Bearer ${token}` } });
  assert.equal(await compile(cwd, await answer.json()), '');

  const { connect, restock, place, paid } = await import(pathToFileURL(path.join(cwd, 'shop-client.js')).href);
  const client = connect(url, token);
  await restock(client, 'tea', 10, 250);
  await place(client, 'o1', 'tea', 2);
  assert.equal(await until('the order is paid', () => paid(client, 'o1'), 120_000), 500);
});
