// Domains, DNS and certificates. These tests use their own cluster, because an issuer changes all certificates. Its parent zone
// and its certificate authority (Pebble) run on loopback addresses.
const dgram = require('node:dgram');
const fs = require('node:fs');
const path = require('node:path');
const { after, before } = require('node:test');
const { api: sharedApi, assert, axe, emptyCluster, open, screenshot, submit, test, until, visit } = require('./harness');
const { Daemon, freePort, succeed } = require('./support/processes');

const [A, NS, SOA, NXDOMAIN, AUTHORITATIVE] = [1, 2, 6, 3, 0x0400];

/** The zones that the parent delegates to n1. */
const delegated = new Set(['names.test']);
/** The zones in which every name has the address of n1. */
const direct = new Set();
const parent = dgram.createSocket('udp4');
let own;

const api = (...request) => own.api(...request);
const openOwn = options => open('administrator', { on: own, ...options });
const domain = async name => (await api('GET', `/dns/domains?name=${name}`)).domains[0];
const records = async name => (await api('GET', `/dns/records?domain=${name}`)).recordSets.map(set => [set.name, set.kind, set.ttl, ...set.values]);
const certificate = async name => (await api('GET', `/certificates?search=${name}`)).certificates.find(({ names }) => names.includes(name));

async function look(page, name) {
  await screenshot(page, `names-${name}`);
  await axe(page);
}

const encodeName = name => Buffer.concat([...name.split('.'), ''].map(label => Buffer.from([label.length, ...Buffer.from(label)])));

function encodeRecord(name, type, data) {
  return Buffer.concat([encodeName(name), Buffer.from([0, type, 0, 1, 0, 0, 0, 0, 0, data.length]), data]);
}

/** Answers as the name server of the zone `test`. */
function answer(query) {
  const labels = [];
  let end = 12;
  for (; query[end]; end += query[end] + 1) labels.push(query.toString('latin1', end + 1, end + 1 + query[end]).toLowerCase());
  const name = labels.join('.');
  const server = encodeRecord(name, NS, encodeName('n1.names.test'));
  const address = Buffer.from(own.nodes[0].address.split('.').map(Number));
  const glue = encodeRecord('n1.names.test', A, address);
  const start = encodeRecord('test', SOA, Buffer.concat([encodeName('test'), encodeName('test'), Buffer.alloc(20)]));
  let [flags, sections] = [AUTHORITATIVE | NXDOMAIN, [[], [], []]];
  if (name === 'test') [flags, sections] = [AUTHORITATIVE, [[server], [], []]];
  else if (delegated.has(name)) [flags, sections] = query.readUInt16BE(end + 1) === NS ? [0, [[], [server], [glue]]] : [AUTHORITATIVE, [[], [start], []]];
  else if (direct.has(labels.slice(-2).join('.'))) {
    [flags, sections] = [AUTHORITATIVE, query.readUInt16BE(end + 1) === A ? [[encodeRecord(name, A, address)], [], []] : [[], [start], []]];
  }
  const head = Buffer.alloc(12);
  [query.readUInt16BE(0), 0x8000 | flags, 1, ...sections.map(section => section.length)].forEach((word, index) => head.writeUInt16BE(word, 2 * index));
  return Buffer.concat([head, query.subarray(12, end + 5), ...sections.flat()]);
}

/** Creates a self-signed certificate. Returns the paths and the texts of its files. */
async function selfSigned(name, alternative) {
  const [chainFile, keyFile] = ['pem', 'key'].map(ending => path.join(own.directory, `${name}.${ending}`));
  const words = ['req', '-x509', '-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes', '-days', 90, '-subj', `/CN=${name}`];
  const extensions = ['-addext', `subjectAltName=${alternative}`, '-addext', 'basicConstraints=critical,CA:FALSE'];
  await succeed('openssl', [...words, ...extensions, '-out', chainFile, '-keyout', keyFile]);
  return { chainFile, keyFile, chain: fs.readFileSync(chainFile, 'utf8'), key: fs.readFileSync(keyFile, 'utf8') };
}

before(async () => {
  own = await emptyCluster('names.test');
  const [node] = own.nodes;
  await new Promise(resolve => parent.bind(0, '127.0.0.1', resolve));
  parent.on('message', (query, { port, address }) => parent.send(answer(query), port, address));
  // A node checks its public address at port 53, unless it listens on another address.
  own.dns = `${own.network}.200:${own.ports.dns}`;
  const settings = `[dns]\nlisten = ["${own.dns}"]\nresolvers = ["127.0.0.1:${parent.address().port}"]\n`;
  await node.stop();
  fs.writeFileSync(node.config, fs.readFileSync(node.config, 'utf8').replace(/\[dns]\n[^]*?(?=\[tunnel])/, settings));
  await node.start();
  await until('HTTPS at the control host', () => api('GET', '/whoami'));
});

after(() => parent.close());

test('the first domain creates an organisation, and its page follows the A records and the delegation', async () => {
  const page = await openOwn();
  assert.match((await submit(page, '/dns/new', { Domain: '*.shop.test' }, { fails: true })).error, /use shop\.test/);
  const { command } = await submit(page, '/dns/new', { Domain: 'https://Shop.test/', Organisation: 'shop' });
  assert.equal(command, 'pangolinctl org create shop\npangolinctl domain create shop.test --org shop');
  assert.equal((await domain('shop.test')).orgId, 'shop');
  await page.getByText('no records yet').waitFor();
  const { address } = own.nodes[0];
  const bothWays = ['A', 'shop.test', address, 'A', '*.shop.test', address, 'NS', 'shop.test', 'n1.names.test'];
  assert.deepEqual(await page.locator('.record code').allTextContents(), bothWays);
  await look(page, 'zone-missing');
  direct.add('shop.test');
  await page.getByText('via A records').waitFor();
  assert.match(await visit(page, '/dns/shop.test/check'), /The records are correct/);
  await visit(page, '/dns/shop.test');
  delegated.add('shop.test');
  await page.getByText('delegated', { exact: true }).waitFor();
  assert.match(await visit(page, '/dns/shop.test/check'), /The delegation is correct/);
  await look(page, 'check');
});

test('a DNS provider is tested, connected and disconnected', async t => {
  const [port, secret, config] = [await freePort('127.0.0.1'), btoa('only for this test'), path.join(own.directory, 'knot.conf')];
  const sections = [
    `server:\n  listen: 127.0.0.1@${port}\n  rundir: ${own.directory}`,
    `database:\n  storage: ${own.directory}`,
    `key:\n  - id: edge\n    algorithm: hmac-sha256\n    secret: ${secret}`,
    'acl:\n  - id: edge\n    key: edge\n    action: update',
    `zone:\n  - domain: hosted.test\n    storage: ${own.directory}\n    acl: edge\n`,
  ];
  fs.writeFileSync(config, sections.join('\n'));
  fs.writeFileSync(path.join(own.directory, 'hosted.test.zone'), '@ 60 SOA ns.test. hostmaster 1 3600 600 86400 60\n@ 60 NS ns.test.\n');
  const knot = new Daemon(path.join(own.directory, 'knot.log'), '/usr/sbin/knotd', ['-c', config]).spawn();
  t.after(() => knot.stop());
  const dig = name => succeed('dig', ['+short', '-p', port, '@127.0.0.1', name]);
  await until('Knot', async () => (await dig('hosted.test')) === '');

  const page = await openOwn();
  await submit(page, '/dns/new', { Domain: 'hosted.test' });
  await page.getByRole('link', { name: 'Connect the DNS provider' }).click();
  await look(page, 'provider-form');
  const [form, fields] = ['/dns/hosted.test/provider/connect', { provider: 'rfc2136', server: `127.0.0.1:${port}`, token: `edge:${secret}` }];
  assert.match((await submit(page, form, { ...fields, token: 'edge:d3Jvbmc=' }, { fails: true })).error, /refuses the token/);
  await submit(page, form, { ...fields, dryRun: true });
  assert.match(await page.locator('main').innerText(), /Nothing was changed yet[^]*add \*\.hosted\.test A/);
  assert.equal(await dig('wiki.hosted.test'), '');
  const { command } = await submit(page, form, fields);
  assert.equal(command, `pangolinctl dns provider connect hosted.test rfc2136 --token-file token.txt --server 127.0.0.1:${port}`);
  assert.equal(await dig('wiki.hosted.test'), `${own.nodes[0].address}\n`);
  assert.match(await visit(page, '/dns/hosted.test'), /keeps the records at rfc2136/);
  await look(page, 'provider');
  await submit(page, '/dns/hosted.test/provider/resume');
  await submit(page, '/dns/hosted.test/provider/disconnect');
  assert.deepEqual((await api('GET', '/dns/providers')).providers, []);
  await submit(page, '/dns/hosted.test/remove');
});

test('records are added, edited, imported, found and removed without JavaScript', async () => {
  const page = await openOwn({ javaScript: false });
  assert.match((await submit(page, '/dns/new', { Domain: 'mail.test' })).file, /mail\.test/);
  assert.ok((await submit(page, '/dns/mail.test/records/new', { Name: 'mx', Value: 'nonsense' }, { fails: true })).error);
  assert.equal(await page.locator('[aria-invalid]').getAttribute('name'), 'value');
  const added = await submit(page, '/dns/mail.test/records/new', { Name: '@', Type: 'MX', Value: '10 mx' });
  assert.equal(added.command, "pangolinctl dns record add mail.test MX '10 mx'");
  assert.match(added.file, /10 mx/);
  const edited = await submit(page, '/dns/mail.test/records/mail.test/MX/edit', { values: ['10 mx.mail.test.', '20 other'], ttl: 60 });
  assert.equal(edited.command, "pangolinctl dns record add mail.test MX '20 other' --ttl 60");
  assert.deepEqual(await records('mail.test'), [['mail.test', 'MX', 60, '10 mx.mail.test.', '20 other.mail.test.']]);
  assert.match(await visit(page, '/dns/query?name=mail.test&kind=MX'), /20 other\.mail\.test/);

  const lines = Array.from({ length: 60 }, (_, number) => `h${number} 60 IN A 192.0.2.${number}`);
  const file = Buffer.from([...lines, 'note 60 IN TXT "<script>" ; B\xfcro', 'wrong 60 IN A x', ''].join('\n'), 'latin1');
  assert.match((await submit(page, '/dns/mail.test/import', { text: file }, { fails: true })).error, /line 62/i);
  const imported = await submit(page, '/dns/mail.test/import', { text: file, skipInvalid: true });
  assert.equal(imported.command, 'pangolinctl dns record import mail.test mail.test.zone --skip-invalid');
  assert.match(await page.locator('main').innerText(), /61 record sets imported[^]*line 62/);
  assert.match(await visit(page, '/dns/mail.test?offset=50'), /51 to 62 of 62/);
  const found = await visit(page, '/dns/mail.test?q=script');
  assert.ok(found.includes('"<script>"') && !found.includes('192.0.2.1'), found);
  const [download] = await Promise.all([page.waitForEvent('download'), page.getByText('Download the zone file').click()]);
  assert.match(Buffer.concat(await (await download.createReadStream()).toArray()).toString(), /h59\.mail\.test/);

  const removed = await submit(page, '/dns/mail.test/records/note.mail.test/TXT/remove');
  assert.equal(removed.command, 'pangolinctl dns record remove note.mail.test TXT');
  assert.equal((await records('mail.test')).length, 61);
  const typed = { 'Type mail.test to confirm': 'mail.test' };
  const { command, error } = await submit(page, '/dns/mail.test/remove', typed);
  assert.match(error, /Nothing was saved yet.*also deletes/);
  await submit(page, '/dns/mail.test/remove', typed, { here: true, preview: false });
  assert.equal(command, 'pangolinctl domain delete mail.test --org shop');
  assert.equal(await domain('mail.test'), undefined);
});

test('a zone is signed, gets another key, and stops being signed', async () => {
  const page = await openOwn();
  const send = async (form, values) => (await submit(page, `/dns/shop.test/${form}`, values)).command;
  assert.equal(await send('signing/start'), 'pangolinctl dns dnssec enable shop.test');
  const { delegationSigner: first } = await domain('shop.test');
  assert.ok(first.endsWith((await page.locator('#live-signing .record code').allTextContents()).join(' ')), first);
  assert.equal(await send('rollover/start'), 'pangolinctl dns dnssec rollover start shop.test');
  await look(page, 'rollover');
  assert.equal(await send('rollover/cancel', { believed: true }), 'pangolinctl dns dnssec rollover cancel shop.test --ds-kept');
  assert.equal((await domain('shop.test')).delegationSigner, first);
  const { nextDelegationSigner: next } = await api('PUT', '/dns/zone/shop.test/rollover');
  assert.match((await submit(page, '/dns/shop.test/rollover/finish', {}, { fails: true })).error, /no DS record of the next key/);
  assert.equal(await send('rollover/finish', { believed: true }), 'pangolinctl dns dnssec rollover finish shop.test --ds-entered');
  assert.equal((await domain('shop.test')).delegationSigner, next);
  assert.equal(await send('signing/stop', { dsRemoved: true }), 'pangolinctl dns dnssec disable shop.test --ds-removed');
  assert.equal((await domain('shop.test')).delegationSigner, null);
});

test('transfer keys, secondaries and regions are added and removed', async () => {
  const page = await openOwn();
  const send = async (form, values) => (await submit(page, `/dns/${form}`, values)).command;
  assert.equal(await send('transfer-keys/new', { Name: 'key.test' }), 'pangolinctl dns key create key.test');
  assert.match(await page.locator('.record code').last().textContent(), /^[\w+/]{43}=$/);
  const address = `127.0.0.1:${parent.address().port}`;
  assert.equal(await send('shop.test/secondaries/new', { address }), `pangolinctl dns secondary add shop.test ${address} --key key.test`);
  assert.deepEqual((await domain('shop.test')).secondaries, [{ address, key: 'key.test' }]);
  assert.equal(await send(`shop.test/secondaries/${encodeURIComponent(address)}/remove`), `pangolinctl dns secondary remove shop.test ${address}`);
  assert.match(await visit(page, '/dns/transfer-keys'), /key\.test/);
  assert.equal(await send('transfer-keys/key.test/remove'), 'pangolinctl dns key delete key.test');
  assert.deepEqual((await api('GET', '/dns/transfer-keys')).keys, []);

  assert.equal(await send('regions/new', { network: '203.0.113.0/24', Region: 'EU' }), 'pangolinctl dns region set 203.0.113.0/24 eu');
  assert.deepEqual((await api('GET', '/dns/regions')).rules, [{ network: '203.0.113.0/24', region: 'eu' }]);
  assert.equal(await send('regions/203.0.113.0%2F24/remove'), 'pangolinctl dns region remove 203.0.113.0/24');
  assert.deepEqual((await api('GET', '/dns/regions')).rules, []);
  for (const enabled of [true, false]) {
    assert.equal((await submit(page, '/settings/cluster/nearest', { nearestNode: enabled })).command, `pangolinctl settings cluster --nearest-node ${enabled}`);
    assert.deepEqual(await api('GET', '/dns/nearest'), { enabled });
  }
});

test('a certificate is imported and removed, and the internal issuer can be downloaded', async () => {
  const page = await openOwn();
  const { chain, key } = await selfSigned('own', 'DNS:own.shop.test');
  const binary = await submit(page, '/certificates/import', { chain: Buffer.from([0x30, 0x82, 1]) }, { fails: true });
  assert.match(binary.error, /a PEM file is needed/);
  assert.equal((await submit(page, '/certificates/import', { chain: chain + key })).command, 'pangolinctl cert import --chain chain.pem');
  const { certificateId: id, issuer } = await certificate('own.shop.test');
  assert.equal(issuer, 'imported');
  assert.equal((await submit(page, `/certificates/${id}/remove`)).command, `pangolinctl cert delete ${id}`);
  assert.equal(await certificate('own.shop.test'), undefined);
  const [download] = await Promise.all([page.waitForEvent('download'), page.getByText('Download its certificate').click()]);
  assert.equal(Buffer.concat(await (await download.createReadStream()).toArray()).toString(), (await api('GET', '/cluster/issuer')).pem);
});

test('an issuer orders, renews and revokes certificates', async () => {
  const { chain, chainFile, keyFile } = await selfSigned('pebble', 'IP:127.0.0.1');
  const [listenAddress, config] = [`127.0.0.1:${await freePort()}`, path.join(own.directory, 'pebble.json')];
  fs.writeFileSync(config, JSON.stringify({ pebble: { listenAddress, certificate: chainFile, privateKey: keyFile } }));
  const env = { PATH: process.env.PATH, PEBBLE_VA_NOSLEEP: '1', PEBBLE_WFE_NONCEREJECT: '0' };
  const pebble = new Daemon(path.join(own.directory, 'pebble.log'), 'pebble', ['-config', config, '-dnsserver', own.dns], { env }).spawn();
  own.extras.push(pebble);
  await until('Pebble', () => pebble.output.includes('Listening on'));
  await api('PUT', '/org/shop/domain', { baseDomain: 'late.test' });
  // The control host loses its internal certificate, so the API is called at the local socket.
  own.api = (method, target, data) => own.call(method, target, data, { local: true });

  const [page, directory] = [await openOwn(), `https://${listenAddress}/dir`];
  const added = await submit(page, '/certificates/issuers/new?authority=other', { Name: 'pebble', directory, roots: chain, contacts: 'a@shop.test' });
  assert.equal(added.command, `pangolinctl cert issuer set pebble --directory ${directory} --contact a@shop.test --roots roots.pem --rates unlimited`);
  const edited = await submit(page, '/certificates/issuers/pebble/edit', { contacts: '', caa: 'ca.test' });
  assert.equal(edited.command, "pangolinctl cert issuer set pebble --contact '' --caa ca.test");
  const [issuer] = (await api('GET', '/certificate-issuers')).issuers;
  assert.deepEqual([issuer.roots, issuer.contacts, issuer.caa], [1, [], ['ca.test']]);

  const issued = generation =>
    until('the next certificate', async () => {
      const found = await certificate('shop.test');
      return found.issuer === 'pebble' && found.generation > generation && found;
    });
  const { certificateId: id, generation } = await issued(0);
  assert.equal((await submit(page, `/certificates/${id}/renew`)).command, `pangolinctl cert renew ${id}`);
  await look(page, 'certificate');
  const renewed = await issued(generation);
  const revoked = await submit(page, `/certificates/${id}/revoke`, { Reason: 'The key has leaked' });
  assert.equal(revoked.command, `pangolinctl cert revoke ${id} --reason key-compromise`);
  await issued(renewed.generation);

  const late = await until('the missing records', () => certificate('late.test').then(found => found.missingRecords && found));
  await visit(page, `/certificates/${late.certificateId}`);
  assert.deepEqual(await page.locator('.record code').allTextContents(), ['NS', 'late.test', 'n1.names.test']);
  await look(page, 'certificate-missing');
  assert.equal((await submit(page, '/certificates/issuers/pebble/rollover')).command, 'pangolinctl cert issuer rollover pebble');
  await until('the new key', () => pebble.output.includes('/rollover-account-key'));
  await look(page, 'certificates');
  assert.equal((await submit(page, '/certificates/issuers/pebble/remove')).command, 'pangolinctl cert issuer delete pebble');
  assert.deepEqual((await api('GET', '/certificate-issuers')).issuers, []);
});

test('administrators of an organisation see only their names, and viewers get no buttons', async () => {
  const { domainId } = await sharedApi('PUT', '/org/lab/domain', { baseDomain: 'part.lab.test' });
  const page = await open('org-administrator');
  for (const list of ['/dns', '/certificates']) assert.doesNotMatch(await visit(page, list), /acme\.test|Regions|Issuers,/);
  await visit(page, '/dns/acme.test', 404);
  assert.match(await visit(page, '/dns/query?name=acme.test'), /one of your domains/);
  await submit(page, '/dns/part.lab.test/records/new', { Name: 'www', Value: '192.0.2.1' });
  assert.match(await page.locator('main').innerText(), /part of the zone lab\.test[^]*www\.part\.lab\.test/);
  await sharedApi('POST', '/dns/record/remove', { name: 'www.part.lab.test', kind: 'A' });
  await sharedApi('DELETE', `/domain/${domainId}`);

  const viewer = await open('viewer');
  for (const target of ['/dns', '/dns/lab.test', '/certificates']) assert.doesNotMatch(await visit(viewer, target), /Add a|Import a|Remove|Sign the/);
});

test('with several nodes and A records, the page of a domain says that failover needs a person', async () => {
  direct.add('fixed.test');
  await api('PUT', '/org/shop/domain', { baseDomain: 'fixed.test' });
  await own.nodes[0].ctl('cert', 'renew', '*.names.test');
  await until('an internal certificate', () => own.request('/'));
  await own.grow(3);
  const page = await openOwn();
  await until('the note', async () => /Failover needs a person/.test(await visit(page, '/dns/fixed.test')));
  await look(page, 'needs-person');
});
