// Creates users, and signs them in through the sign-in pages, with a password and an authenticator code.
const assert = require('node:assert/strict');
const { createHmac, randomInt, randomUUID } = require('node:crypto');
const fs = require('node:fs');
const path = require('node:path');
const { until } = require('./processes');

const LOGIN_COOKIE = '__Host-pangolin_login';
const BASE32 = 'ABCDEFGHIJKLMNOPQRSTUVWXYZ234567';
/** Some changes need a sign-in within 15 minutes, and a test needs time, too. */
const SIGN_IN_AGE_MAX_MS = 10 * 60_000;
const KINDS = ['administrator', 'viewer', 'org-administrator', 'member'];

const currentStep = () => Math.floor(Date.now() / 30_000);

/** Returns the code of an authenticator app (RFC 6238). */
function totp(secret, step = currentStep()) {
  const bits = [...secret.replaceAll(' ', '')].map(letter => BASE32.indexOf(letter).toString(2).padStart(5, '0')).join('');
  const counter = Buffer.alloc(8);
  counter.writeBigUInt64BE(BigInt(step));
  const hash = createHmac('sha1', Buffer.from(bits.match(/.{8}/g).map(byte => parseInt(byte, 2)))).update(counter).digest();
  return String((hash.readUInt32BE(hash[19] & 15) & 0x7fffffff) % 1e6).padStart(6, '0');
}

/** Returns a code that the user has not used. Each code works once, and the cluster also accepts that of the next step. */
async function nextCode(user) {
  user.step = Math.max(user.step + 1, currentStep());
  await until('a new authenticator code', () => user.step <= currentStep() + 1);
  return totp(user.secret, user.step);
}

/** Sends a form to the control host, and keeps the login cookie of the response. */
async function post(cluster, user, target, fields) {
  const headers = { origin: cluster.origin, 'content-type': 'application/x-www-form-urlencoded' };
  if (user.cookie) headers.cookie = user.cookie;
  const response = await cluster.request(target, { method: 'POST', headers, body: String(new URLSearchParams(fields)) });
  assert.ok(response.status < 400, `POST ${target}: ${response.status} ${response.text.match(/role="alert">[^<]*|<h1>[^<]*/g)}`);
  user.cookie = response.headers['set-cookie']?.find(cookie => cookie.startsWith(LOGIN_COOKIE))?.split(';')[0] ?? user.cookie;
  return response.text;
}

/** Creates a signed-in user of one of the KINDS. Returns `{ userId, email, password, secret, cookie }`. */
async function createUser(cluster, kind, { email = `${kind}-${randomInt(1e9)}@example.com`, name = email, org = 'lab' } = {}) {
  assert.ok(KINDS.includes(kind), `unknown kind of user ${kind}: use ${KINDS.join(', ')}`);
  const { userId } = await cluster.api('PUT', '/user', { email, name, administrator: kind === 'administrator' });
  if (kind === 'viewer') await cluster.api('POST', `/user/${userId}`, { viewer: true });
  if (kind === 'org-administrator' || kind === 'member') {
    const { roles } = await cluster.api('GET', `/org/${org}/roles`);
    const roleIds = roles.filter(role => kind !== 'member' && role.name === 'Admin').map(role => role.roleId);
    await cluster.api('POST', `/org/${org}/user/${userId}`, { roleIds });
  }
  const { url } = await cluster.api('PUT', `/user/${userId}/link`, {});
  const secret = Array.from({ length: 32 }, () => BASE32[randomInt(32)]).join('');
  const user = { userId, email, password: randomUUID(), secret, step: 0, signedInAt: Date.now() };
  await post(cluster, user, new URL(url).pathname, { password: user.password });
  await post(cluster, user, '/account/second-factor', { secret, code: await nextCode(user) });
  return user;
}

/** Opens a new session for a user. */
async function signIn(cluster, user) {
  Object.assign(user, { cookie: undefined, signedInAt: Date.now() });
  const page = await post(cluster, user, '/sign-in', { email: user.email, password: user.password });
  await post(cluster, user, '/sign-in/code', { proof: page.match(/name="proof" value="([^"]+)"/)[1], code: await nextCode(user) });
}

/** Returns the user of a kind that all tests share, with a recent sign-in. */
async function sharedUser(cluster, kind) {
  const file = path.join(cluster.directory, `user-${kind}.json`);
  const isKnown = fs.existsSync(file);
  const user = isKnown ? JSON.parse(fs.readFileSync(file, 'utf8')) : await createUser(cluster, kind, { email: `${kind}@example.com` });
  const { status } = await cluster.request('/api/v1/whoami', { headers: { cookie: user.cookie, origin: cluster.origin } });
  if (status === 401 || Date.now() - user.signedInAt > SIGN_IN_AGE_MAX_MS) await signIn(cluster, user);
  fs.writeFileSync(file, JSON.stringify(user));
  return user;
}

module.exports = { KINDS, createUser, nextCode, sharedUser, signIn, totp };
