// Fills the organisation lab with sites and resources, and creates objects whose names look like markup or formulas.
const { randomBytes } = require('node:crypto');

const SCRIPT = '<script>alert(1)</script>';
const IMAGE = '"\'><img id=injected src=x>';
const FORMULA = '=1+1';
/** Everything in the organisation acme has this word in its name. */
const OTHER_NAME = 'zebra';

const numbered = (prefix, count, create) => Object.fromEntries(Array.from({ length: count }, (_, n) => [`${prefix}-${n}`, create(n)]));

/** Applies one manifest for each 5,000 resources, and waits until the connectors are online. */
async function populate(cluster, { sites, resources, connectors }) {
  const { url } = await cluster.startBackend('many');
  const secrets = Array.from({ length: connectors }, (_, n) => ({ newtId: `connector${100_000 + n}`, secret: randomBytes(24).toString('hex') }));
  const site = n => ({
    name: [SCRIPT, IMAGE, FORMULA][n] ?? `Branch ${n}`,
    ...(secrets[n] && { credentials: { id: secrets[n].newtId, secret: { value: secrets[n].secret } } }),
  });
  const resource = n => ({
    name: [SCRIPT, IMAGE, FORMULA, 'VeryLongName'.repeat(8)][n] ?? `Application ${n}`,
    host: `app-${n}.lab.test`,
    access: n % 2 ? { sign_in: { members: true } } : 'public',
    ...(n === 0 && { rules: ['deny path /admin/*'] }),
    targets: [{ site: `branch-${n % sites}`, url, ...(n < connectors && { health_check: '/health' }) }],
  });
  await cluster.api('POST', '/org/lab/limits', { objects: 10_000 + 4 * resources });
  const all = Object.entries(numbered('app', resources, resource));
  for (let first = 0; first < resources; first += 5000) {
    const objects = { sites: numbered('branch', first ? 0 : sites, site), resources: Object.fromEntries(all.slice(first, first + 5000)) };
    await cluster.api('PUT', `/org/lab/manifest/many-${first}`, { version: 1, manifest: `many-${first}`, org: 'lab', ...objects });
  }
  for (const credentials of secrets) cluster.startConnector(credentials);
  for (const n of secrets.keys()) await cluster.waitForSite((await cluster.api('GET', `/org/lab/site/branch-${n}`)).siteId);
}

/** Adds people, roles, keys, records and requests with such names, and objects of the organisation acme. */
async function addUnusualNames(cluster) {
  const ignoreExisting = error => (error.status === 409 ? {} : Promise.reject(error));
  const put = (target, data) => cluster.api('PUT', target, data).catch(ignoreExisting);
  for (const [n, name] of [SCRIPT, IMAGE, FORMULA].entries()) {
    const { roleId } = await put('/org/lab/role', { name });
    const { userId } = await put('/user', { email: `a-name-${n}@example.com`, name });
    if (userId) await cluster.api('POST', `/org/lab/user/${userId}`, { roleIds: [roleId] });
    await put('/api-key', { name, scope: { org: 'lab' } });
    await put('/org/lab/provisioning-key', { name });
    await cluster.request(`/${encodeURIComponent(name)}`, { host: 'app-0.lab.test', headers: { 'user-agent': name } });
  }
  const records = [{ name: 'markup', type: 'TXT', values: [SCRIPT] }];
  await put('/org/lab/manifest/names', { version: 1, manifest: 'names', org: 'lab', domains: { 'lab.test': { managed: false, records } } });
  await addOtherObjects(cluster, OTHER_NAME);
  const { roleId } = await put('/org/acme/role', { name: OTHER_NAME });
  const { userId } = await put('/user', { email: `${OTHER_NAME}@example.com`, name: OTHER_NAME });
  if (userId) await cluster.api('POST', `/org/acme/user/${userId}`, { roleIds: [roleId] });
  await put('/api-key', { name: OTHER_NAME, scope: { org: 'acme' } });
}

/** Creates a site and a resource in acme, and requests it. */
async function addOtherObjects(cluster, name) {
  const host = `${name}.acme.test`;
  const resource = { host, access: 'public', targets: [{ site: name, url: `http://127.0.0.1:${cluster.hello.port}` }] };
  const manifest = { version: 1, manifest: name, org: 'acme', sites: { [name]: {} }, resources: { [name]: resource } };
  await cluster.api('PUT', `/org/acme/manifest/${name}`, manifest);
  await cluster.request(`/${name}`, { host });
}

module.exports = { FORMULA, IMAGE, OTHER_NAME, SCRIPT, addOtherObjects, addUnusualNames, populate };
