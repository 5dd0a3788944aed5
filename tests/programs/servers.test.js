// Servers that serve no page, or only under one name.
const assert = require('node:assert/strict');
const fs = require('node:fs');
const { before, test } = require('node:test');
const { freePort, succeed, until } = require('../dashboard/support/processes');
const { start } = require('./support');

const PEER = `${__dirname}/grpc_peer.py`;
const ports = {};
let cluster;

const call = (name, check) => succeed('python3', [PEER, check, `${cluster.node.address}:${cluster.ports.https}`, `${name}.real.test`, cluster.caFile]);

async function works(name) {
  for (const node of cluster.nodes) await until(name, async () => assert.match(await node.ctl('why', `${name}.real.test`), /^works\n/) ?? true, 15_000);
}

before(async () => {
  cluster = await start();
  const request = 'req -x509 -newkey rsa:2048 -nodes -subj /CN=inner.lan -out target.pem -keyout target.key';
  await succeed('openssl', request.split(' '), { cwd: cluster.directory });
  for (const name of ['plain', 'tls', 'limited', 'nginx', 'named', 'status', 'mqtt', 'socket']) ports[name] = await freePort();
  for (const kind of ['plain', 'tls', 'limited']) {
    cluster.daemon(kind, 'python3', [PEER, 'serve', ports[kind], kind]);
    await cluster.publish(kind, `${kind === 'tls' ? 'https' : 'h2c'}://127.0.0.1:${ports[kind]}`);
  }
  const folders = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map(kind => `${kind}_temp_path t;`).join(' ');
  fs.writeFileSync(cluster.file('nginx.conf'), `daemon off; master_process off; pid pid; events {}
    http { access_log off; client_max_body_size 0; ${folders} ssl_certificate target.pem; ssl_certificate_key target.key;
      server { listen 127.0.0.1:${ports.nginx} http2; keepalive_requests 100; location / { grpc_pass 127.0.0.1:${ports.plain}; } location = / { return 200; } }
      server { listen 127.0.0.1:${ports.status}; if ($request_method = HEAD) { return 401; } return 200; }
      server { listen 127.0.0.1:${ports.named} ssl; ssl_reject_handshake on; return 404; }
      server { listen 127.0.0.1:${ports.named} ssl; server_name inner.lan; location = /moved { return 302 https://inner.lan/again; }
        location = /again { return 302 /; } location / { return 200; } } }`);
  cluster.daemon('nginx', 'nginx', ['-p', '.', '-e', 'stderr', '-c', 'nginx.conf']);
});

test('gRPC servers work, with and without TLS', () => Promise.all(['plain', 'tls'].map(name => call(name, 'once').then(() => works(name)))));
test('a call and a stream can be silent', () => call('plain', 'silent'));
test('cancelled calls do not end the others', () => call('plain', 'cancel'));
test('open streams do not block a call at a server with a low limit', () => call('limited', 'streams'));
test('no call is lost when nginx sends GOAWAY', () => cluster.publish('nginx', `h2c://127.0.0.1:${ports.nginx}`).then(() => call('nginx', 'many')));

test('the WebSocket listener of Mosquitto works until it stops', async () => {
  const listener = port => `listener ${port} 127.0.0.1\nsocket_domain ipv4\n`;
  fs.writeFileSync(cluster.file('mqtt.conf'), `user root\n${listener(ports.mqtt)}${listener(ports.socket)}protocol websockets\n`);
  const broker = cluster.daemon('mqtt', 'mosquitto', ['-c', 'mqtt.conf']);
  await cluster.publish('mqtt', `http://127.0.0.1:${ports.socket}`);
  await works('mqtt');
  await broker.kill();
  await cluster.request('/', { host: 'mqtt.real.test' });
  await until('the problem', async () => /mqtt.real.test fails/.test(await cluster.run('status')));
});

test('a health check sends the server name and the host of its target', async () => {
  await cluster.publish('named', `https://127.0.0.1:${ports.named}`, '--public --no-wait');
  const [, id] = await until('the remedy', async () => (await cluster.run('why named.real.test')).match(/target update (\d+) --tls-server-name/));
  await cluster.run(`target update ${id} --health-path /moved`);
  await cluster.run(`target update ${id} --tls-server-name inner.lan --host-header inner.lan`);
  await until('the check', async () => /\bhealthy/.test(await cluster.run('target list --resource named.real.test')));
  await works('named');
});

test('a connector checks another port, for the expected status', async () => {
  const list = () => cluster.run('target list --resource named.real.test');
  const [id] = (await list()).match(/\d+/);
  await cluster.run(`target update ${id} --health-path / --health-interval 1 --health-port ${ports.status} --health-tls false --health-status 401`);
  await until('the wrong status', async () => /unhealthy/.test(await list()));
  await cluster.run(`target update ${id} --health-method HEAD`);
  await until('the expected status', async () => /\bhealthy/.test(await list()));
});
