// Measures the dashboard. See scripts/bench/dashboard.sh.
const assert = require('node:assert/strict');
const { once } = require('node:events');
const fs = require('node:fs');
const http2 = require('node:http2');
const { setTimeout: sleep } = require('node:timers/promises');
const { LAUNCH, chromium, openProfile } = require('./browser');
const { crawl, linksIn } = require('./crawl');
const { measureProcessor, median, readOptions, round, settle } = require('./measure');
const { populate } = require('./population');
const { createRunDirectory, removeRunDirectory, until } = require('./processes');
const { startCluster } = require('./setup');
const { createUser, sharedUser } = require('./users');

const DEFAULTS = { resources: 20_000, sites: 2000, pages: 100, users: 10, seconds: 60, kills: 3 };
/** Requests for each kind of page, of which the median counts. */
const REPETITIONS = 5;
const OPEN_PAGES = ['/', '/resources', '/', '/sites', '/resources/lab/app-0', '/nodes', '/events', '/sites/lab/branch-0', '/requests', '/'];

async function openOverview(cluster, browser, node) {
  const { context, close } = await openProfile(browser, cluster, await sharedUser(cluster, 'administrator'), { node });
  const page = await context.newPage();
  await Promise.all([page.waitForResponse(/\/live\?/), page.goto('/')]);
  return { page, close };
}

/** Returns the transferred bytes of the overview and its files, in a browser with an empty cache. */
async function measureFirstPage(cluster, browser) {
  const { page, close } = await openOverview(cluster, browser);
  const entries = await page.evaluate(() => performance.getEntries().map(entry => entry.transferSize ?? 0));
  await close();
  return entries.reduce((sum, bytes) => sum + bytes);
}

/** Returns the seconds from the kill of a node until the overview of another node shows it. */
async function measureKill(cluster, browser, role) {
  const leader = await cluster.leader();
  const [watcher, follower] = cluster.nodes.filter(node => node !== leader);
  const { page, close } = await openOverview(cluster, browser, watcher);
  const shows = text => page.waitForFunction(wanted => document.querySelector('main').textContent.includes(wanted), text, { polling: 20 });
  await shows('All 3 nodes are up');
  // The kill must not have a fixed phase in the rhythm of heartbeats and updates.
  await sleep(3000 + 1000 * Math.random());
  const killed = performance.now();
  (role === 'leader' ? leader : follower).signal('SIGKILL');
  await shows('2 of 3 nodes are up');
  const seconds = round((performance.now() - killed) / 1000);
  await close();
  await cluster.recover();
  return seconds;
}

/** Opens an HTTP/2 connection of a user. Returns a function that sends a GET request. */
function connect(cluster, node, { cookie }, connections) {
  const connection = http2.connect(cluster.url(node.address), { servername: cluster.controlHost, ca: fs.readFileSync(cluster.caFile) });
  connections.push(connection.on('error', error => console.log(`warning: ${error.message}`)));
  const headers = { ':authority': new URL(cluster.origin).host, cookie, 'sec-fetch-site': 'same-origin' };
  return address => connection.request({ ...headers, ':path': address }).setEncoding('utf8');
}

async function time(get, address) {
  const times = [];
  for (;;) {
    const began = performance.now();
    const stream = get(address);
    const [headers] = await once(stream, 'response');
    const text = (await stream.toArray()).join('');
    // A file contains all objects, so it is not a page.
    const kind = headers[':status'] >= 400 ? 'errors' : 'content-disposition' in headers ? 'files' : 'pages';
    times.push(performance.now() - began);
    if (times.length === REPETITIONS || kind !== 'pages') return { kind, ms: median(times), firstMs: round(times[0]), text };
  }
}

/** Renames a resource. Returns the revision of this change. */
async function edit(cluster) {
  const { resourceId } = await cluster.api('GET', '/org/lab/resource/app-4');
  const [body, headers] = [JSON.stringify({ name: `Edited at ${Date.now()}` }), { 'content-type': 'application/json' }];
  const response = await cluster.request(`/api/v1/resource/${resourceId}`, { method: 'POST', body, headers, local: true });
  assert.equal(response.status, 200, response.text);
  return response.headers['pangolin-revision'];
}

/** Returns the response times of all kinds of pages at a follower, and their ratio to that of a list of the API. */
async function measurePages(cluster, node) {
  const [connections, times, files, errors] = [[], [], [], []];
  // The time for a preview depends on the size of the change. These two revert one edit.
  const [earlier, later] = [await edit(cluster), await edit(cluster)];
  const previews = [`/events/${later}/undo`, `/backups/restore?at=${earlier}`];
  const get = connect(cluster, node, await sharedUser(cluster, 'administrator'), connections);
  const { ms: apiListMs } = await time(get, '/api/v1/org/lab/resources?limit=50');
  await crawl(['/', '/resources/lab/app-0', '/sites/lab/branch-0', '/resources?q=app-1', '/sites?q=branch-1', ...previews], async address => {
    const { kind, ms, firstMs, text } = await time(get, address);
    ({ pages: times, files, errors })[kind].push({ address, ms, firstMs, ratio: round(ms / apiListMs) });
    return linksIn(text);
  });
  for (const connection of connections) connection.destroy();
  times.sort((a, b) => b.ms - a.ms);
  const column = number => number.toFixed(1).padStart(8);
  for (const { address, ms, firstMs, ratio } of times) console.log(`${column(ms)} ms ${column(firstMs)} ms ${column(ratio)} x  ${address}`);
  const [above100Ms, firstAbove100Ms] = ['ms', 'firstMs'].map(field => times.filter(page => page[field] > 100).length);
  return { kinds: times.length, apiListMs, medianMs: median(times.map(({ ms }) => ms)), above100Ms, firstAbove100Ms, slowest: times[0], files, errors };
}

/** Returns the processor use of all nodes together, in percent of one core. */
async function measurePercent(cluster, seconds) {
  const { used } = await measureProcessor(cluster, () => sleep(1000 * seconds));
  return (100 * used.reduce((sum, time) => sum + time)) / seconds;
}

/** Opens the streams of pages at one node, each on its own connection. Adds these to `connections`. */
async function measureOpenPages(cluster, node, { pages, users, seconds }, connections) {
  const sessions = [];
  while (sessions.length < users) sessions.push(await createUser(cluster, 'administrator'));
  const [updates, idle] = [Array(pages).fill(0), await measurePercent(cluster, seconds)];
  for (const n of updates.keys()) {
    const address = OPEN_PAGES[n % OPEN_PAGES.length];
    const get = connect(cluster, node, sessions[Math.floor((n * users) / pages)], connections);
    const stream = get(`/live?${new URLSearchParams({ at: address, page: address })}`);
    stream.on('error', error => console.log(`warning: ${address}: ${error.message}`));
    await once(stream.on('data', text => (updates[n] += text.split(/^data: ?</m).length - 1)), 'response');
  }
  await sleep(Math.min(10_000, 1000 * seconds));
  updates.fill(0);
  const open = await measurePercent(cluster, seconds);
  // A page that has not changed is not sent. The overview and the events show each edit.
  const updatesPerMinute = Math.round((60 * updates.reduce((sum, count) => sum + count)) / seconds);
  await edit(cluster);
  const showsEdit = n => ['/', '/events'].includes(OPEN_PAGES[n % OPEN_PAGES.length]);
  const edited = performance.now();
  updates.fill(0);
  await until('the edit on these pages', () => updates.every((count, n) => count > 0 || !showsEdit(n))).catch(error => console.log(`warning: ${error.message}`));
  const editSeconds = round((performance.now() - edited) / 1000);
  return { pages, users, idlePercent: round(idle), addedPercent: round(open - idle), updatesPerMinute, editSeconds };
}

async function main() {
  const options = readOptions(DEFAULTS);
  const { programs, resources, sites, kills } = options;
  const run = createRunDirectory();
  const [cluster, browser] = await Promise.all([startCluster(run, programs), chromium.launch(LAUNCH)]);
  console.log(`--- creating ${sites} sites and ${resources} resources`);
  await populate(cluster, { sites, resources, connectors: Math.min(5, sites) });
  await cluster.recover();
  await settle(cluster);
  const result = { resources, sites, firstPageBytes: await measureFirstPage(cluster, browser), killSeconds: { follower: [], leader: [] } };
  const leader = await cluster.leader();
  const [follower, connections] = [cluster.nodes.find(node => node !== leader), []];
  console.log('--- response times: the median, the first request, and the ratio to a list of the API');
  result.render = await measurePages(cluster, follower);
  console.log('--- processor time without and with open pages');
  result.open = await measureOpenPages(cluster, follower, options, connections);
  console.log(JSON.stringify(result.open));
  console.log('--- killing nodes: first followers, while the pages are open');
  for (const [role, seconds] of Object.entries(result.killSeconds)) {
    while (seconds.length < kills) seconds.push(await measureKill(cluster, browser, role));
    for (const connection of connections.splice(0)) connection.destroy();
  }
  await browser.close();
  await removeRunDirectory(run);
  console.log(JSON.stringify(result));
  assert.deepEqual(result.render.errors, [], 'pages have returned an error');
}

main();
