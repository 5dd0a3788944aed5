// Measures the dashboard. See scripts/bench/dashboard.sh.
const assert = require('node:assert/strict');
const { once } = require('node:events');
const fs = require('node:fs');
const http2 = require('node:http2');
const path = require('node:path');
const { setTimeout: sleep } = require('node:timers/promises');
const { parseArgs } = require('node:util');
const { LAUNCH, chromium, openProfile } = require('./browser');
const { crawl, linksIn } = require('./crawl');
const { populate } = require('./population');
const { createRunDirectory, removeRunDirectory, succeed } = require('./processes');
const { startCluster } = require('./setup');
const { sharedUser } = require('./users');

const DEFAULTS = { resources: 20_000, sites: 2000, pages: 100, seconds: 60, kills: 3 };
/** Requests for each kind of page, of which the median counts. */
const REPETITIONS = 5;
const OPEN_PAGES = ['/', '/resources', '/', '/sites', '/resources/lab/app-0', '/nodes', '/events', '/sites/lab/branch-0', '/requests', '/'];

const round = number => Math.round(number * 100) / 100;
const median = numbers => round(numbers.toSorted((a, b) => a - b)[numbers.length >> 1]);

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

/** Opens an HTTP/2 connection of the administrator. Returns a function that sends a GET request. */
async function connect(cluster, node, connections) {
  const { cookie } = await sharedUser(cluster, 'administrator');
  const connection = http2.connect(cluster.url(node.address), { servername: cluster.controlHost, ca: fs.readFileSync(cluster.caFile) });
  connections.push(connection);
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
    assert.ok(headers[':status'] < 400, `${address} returned ${headers[':status']}`);
    if (times.push(performance.now() - began) === REPETITIONS) return { ms: median(times), text };
  }
}

/** Returns the response times of all kinds of pages at a follower, and their ratio to that of a list of the API. */
async function measurePages(cluster, node) {
  const [connections, times] = [[], []];
  const get = await connect(cluster, node, connections);
  const { ms: apiListMs } = await time(get, '/api/v1/org/lab/resources?limit=50');
  await crawl(['/', '/resources/lab/app-0', '/sites/lab/branch-0', '/resources?q=app-1', '/sites?q=branch-1'], async address => {
    const { ms, text } = await time(get, address);
    times.push({ address, ms, ratio: round(ms / apiListMs) });
    return linksIn(text);
  });
  for (const connection of connections) connection.destroy();
  times.sort((a, b) => b.ms - a.ms);
  for (const { address, ms, ratio } of times) console.log(`${ms.toFixed(1).padStart(8)} ms ${ratio.toFixed(1).padStart(7)} x  ${address}`);
  const above100Ms = times.filter(({ ms }) => ms > 100).length;
  return { kinds: times.length, apiListMs, medianMs: median(times.map(({ ms }) => ms)), above100Ms, slowest: times[0] };
}

/** Returns the processor use of all nodes together, in percent of one core. */
async function measureProcessor(cluster, seconds) {
  const ticksPerSecond = Number(await succeed('getconf', ['CLK_TCK']));
  const times = ({ pid }) => fs.readFileSync(`/proc/${pid}/stat`, 'utf8').split(') ')[1].split(' ').slice(11, 13);
  const ticks = () => cluster.nodes.flatMap(times).reduce((sum, text) => sum + Number(text), 0);
  const before = ticks();
  await sleep(1000 * seconds);
  return (100 * (ticks() - before)) / ticksPerSecond / seconds;
}

/** Opens the streams of pages at one node, each on its own connection. */
async function measureOpenPages(cluster, node, { pages, seconds }) {
  const [connections, idle] = [[], await measureProcessor(cluster, seconds)];
  let updates = 0;
  for (let n = 0; n < pages; n += 1) {
    const address = OPEN_PAGES[n % OPEN_PAGES.length];
    const get = await connect(cluster, node, connections);
    const stream = get(`/live?${new URLSearchParams({ at: address, page: address })}`);
    await once(stream.on('data', text => (updates += text.split(/^data: ?</m).length - 1)), 'response');
  }
  await sleep(Math.min(10_000, 1000 * seconds));
  updates = 0;
  const open = await measureProcessor(cluster, seconds);
  for (const connection of connections) connection.destroy();
  return { pages, idlePercent: round(idle), addedPercent: round(open - idle), updatesPerMinute: Math.round((60 * updates) / seconds) };
}

async function main() {
  const { values } = parseArgs({ options: Object.fromEntries(['programs', ...Object.keys(DEFAULTS)].map(name => [name, { type: 'string' }])) });
  const options = Object.fromEntries(Object.entries(DEFAULTS).map(([name, value]) => [name, Number(values[name] ?? value)]));
  const { resources, sites, kills } = options;
  const run = createRunDirectory();
  const [cluster, browser] = await Promise.all([startCluster(run, path.resolve(values.programs)), chromium.launch(LAUNCH)]);
  console.log(`--- creating ${sites} sites and ${resources} resources`);
  await populate(cluster, { sites, resources, connectors: Math.min(5, sites) });
  await cluster.recover();
  const result = { resources, sites, firstPageBytes: await measureFirstPage(cluster, browser), killSeconds: { follower: [], leader: [] } };
  const leader = await cluster.leader();
  const follower = cluster.nodes.find(node => node !== leader);
  console.log('--- response times, and their ratio to a list of the API');
  result.render = await measurePages(cluster, follower);
  console.log('--- processor time without and with open pages');
  result.open = await measureOpenPages(cluster, follower, options);
  console.log('--- killing nodes');
  for (const [role, seconds] of Object.entries(result.killSeconds)) {
    while (seconds.length < kills) seconds.push(await measureKill(cluster, browser, role));
  }
  await browser.close();
  await removeRunDirectory(run);
  console.log(JSON.stringify(result));
}

main();
