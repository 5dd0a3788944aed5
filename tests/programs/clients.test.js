// Clients that are generated from the OpenAPI document read, write, and handle a 404.
const assert = require('node:assert/strict');
const { once } = require('node:events');
const fs = require('node:fs');
const http = require('node:http');
const { before, test } = require('node:test');
const { succeed } = require('../dashboard/support/processes');
const { start } = require('./support');

let cluster, url;
const run = (program, line) => succeed(program, line.split(' '), { cwd: cluster.directory, timeout: 600_000, env: { ...process.env, API_URL: url, API_KEY: cluster.key } });

before(async () => {
  cluster = await start();
  // The name of the control host is not in DNS.
  const forwarder = http.createServer(async (request, response) => {
    const [headers, body] = [{ ...request.headers, host: cluster.controlHost }, Buffer.concat(await request.toArray())];
    const answer = await cluster.request(request.url, { method: request.method, headers, body });
    response.writeHead(answer.status, answer.headers).end(answer.text);
  });
  await once(forwarder.listen(0, '127.0.0.1').unref(), 'listening');
  url = `http://127.0.0.1:${forwarder.address().port}/api/v1`;
  fs.writeFileSync(cluster.file('openapi.json'), (await cluster.request('/api/v1/openapi.json')).text);
  for (const name of ['api_client.py', 'api_client.mts']) fs.copyFileSync(`${__dirname}/${name}`, cluster.file(name));
});

test('a generated Python client has types, also for errors', async () => {
  fs.writeFileSync(cluster.file('generator.json'), '{"post_hooks": []}');
  await run('python3', '-m openapi_python_client generate --path openapi.json --meta none --output-path generated --config generator.json --fail-on-warning');
  await run('python3', 'api_client.py');
});

test('a generated TypeScript client passes the type check, and works', async () => {
  fs.symlinkSync(`${process.env.PYTHONPATH}/node_modules`, cluster.file('node_modules'));
  await run('node_modules/.bin/openapi-typescript', 'openapi.json --default-non-nullable=false --output generated.d.ts');
  await run('node_modules/.bin/tsc', '--strict --module nodenext api_client.mts');
  assert.deepEqual(await (await import(cluster.file('api_client.mjs'))).run(url, cluster.key), ['TypeScript', 'not_found']);
});
