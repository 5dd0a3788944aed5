// Measures what a node needs for a number of resources. See scripts/bench/hardware.sh.
const fs = require('node:fs');
const https = require('node:https');
const path = require('node:path');
const { setTimeout: sleep } = require('node:timers/promises');
const { Cluster } = require('./cluster');
const { measureProcessor, median, readOptions, round, settle } = require('./measure');
const { populate } = require('./population');
const { TIMEOUT_MS, createRunDirectory, removeRunDirectory, succeed, until } = require('./processes');

const DEFAULTS = { resources: [10, 1000, 20_000], nodes: 3, seconds: 15 };
/** The highest values that meet the targets, for up to 20,000 resources. */
const TARGETS = { heapMb: 100, memoryMb: 150, idlePercent: 2, weightEditMs: 20, effectMs: 50 };
/** Duration of the edits of each kind, with their pauses. */
const EDIT_MS = 6000;
/** Number of edits whose time until they are in effect is measured. */
const EFFECTS = 15;
/** A node has finished an edit if it uses less than this share of a core for `QUIET_MS`. */
const QUIET_SHARE = 0.2;
const QUIET_MS = 50;
const PAUSE_MAX_MS = 2000;
/** A public resource whose site has a connector. */
const HOST = 'app-2.lab.test';

const highest = numbers => round(Math.max(...numbers));
const followerOf = (cluster, leader) => cluster.nodes.find(node => node !== leader) ?? leader;

function memoryMb(cluster, field) {
  const read = ({ pid }) => fs.readFileSync(`/proc/${pid}/status`, 'utf8').match(`${field}:\\s*(\\d+)`)[1];
  return highest(cluster.nodes.map(node => read(node) / 1024));
}

/** Waits until the nodes have finished an edit. Without this pause, they would process several edits together. */
async function pause(cluster) {
  const end = Date.now() + PAUSE_MAX_MS;
  await sleep(QUIET_MS);
  while (Date.now() < end) {
    const { seconds, used } = await measureProcessor(cluster, () => sleep(QUIET_MS));
    if (Math.max(...used) < QUIET_SHARE * seconds) return;
  }
}

/** Returns the processor time of a node for one edit, in ms. `idle` is the share of a core of each node. */
async function measureEdit(cluster, idle, address, change) {
  let edits = 0;
  const { seconds, used } = await measureProcessor(cluster, async () => {
    for (const end = Date.now() + EDIT_MS; Date.now() < end; edits += 1) {
      await cluster.api('POST', address, change(edits), { local: true });
      await pause(cluster);
    }
  });
  return highest(used.map((time, n) => (1000 * (time - idle[n] * seconds)) / edits));
}

/**
 * Returns the median time in ms from an API call at the leader until a response through a follower shows the edit. One request does
 * not show a weight, so this edits the Host header of the same target, which the backend returns.
 */
async function measureEffect(cluster, address) {
  const leader = await cluster.leader();
  const options = { host: HOST, node: followerOf(cluster, leader), agent: new https.Agent({ keepAlive: true }) };
  const waitFor = async hostHeader => {
    for (const end = Date.now() + TIMEOUT_MS; Date.now() < end; await sleep(1)) {
      if ((await cluster.request('/headers', options)).text.includes(`"${hostHeader}"`)) return performance.now();
    }
    throw new Error(`timed out waiting for the Host header ${hostHeader}`);
  };
  // Opens the connection, so that no handshake is measured.
  await cluster.request('/headers', options);
  const times = [];
  while (times.length < EFFECTS) {
    const [hostHeader, began] = [`edit-${times.length}.lab.test`, performance.now()];
    const [shown] = await Promise.all([waitFor(hostHeader), cluster.api('POST', address, { hostHeader }, { local: true, node: leader })]);
    times.push(shown - began);
    await pause(cluster);
  }
  options.agent.destroy();
  return median(times);
}

/** Returns the seconds from the start of a stopped node until it serves a resource. */
async function measureStart(cluster) {
  const node = followerOf(cluster, await cluster.leader());
  await node.stop();
  const began = performance.now();
  node.spawn();
  await until(`a response through ${node.name}`, async () => (await cluster.request('/', { host: HOST, node })).status === 200);
  return round((performance.now() - began) / 1000);
}

async function measure(resources, { programs, nodes, seconds }) {
  const [run, sites] = [createRunDirectory(), Math.ceil(resources / 10)];
  const cluster = await Cluster.init(path.join(run, 'cluster'), programs, 'lab.test');
  await cluster.grow(nodes);
  await cluster.api('PUT', '/org', { orgId: 'lab', name: 'Lab' });
  await cluster.api('PUT', '/org/lab/domain', { baseDomain: 'lab.test' });
  await populate(cluster, { sites, resources, connectors: Math.min(5, sites) });
  await settle(cluster);
  const { used } = await measureProcessor(cluster, () => sleep(1000 * seconds));
  const idle = used.map(time => time / seconds);
  const sizes = await Promise.all(cluster.nodes.map(node => succeed('du', ['-sk', path.join(node.directory, 'state')])));
  const resourceOf = async name => `/resource/${(await cluster.api('GET', `/org/lab/resource/${name}`)).resourceId}`;
  const { targets } = await cluster.api('GET', `${await resourceOf('app-2')}/targets`);
  const target = `/target/${targets[0].targetId}`;
  const result = {
    resources,
    sites,
    memoryMb: memoryMb(cluster, 'VmRSS'),
    heapMb: memoryMb(cluster, 'RssAnon'),
    peakMemoryMb: memoryMb(cluster, 'VmHWM'),
    stateMb: highest(sizes.map(text => parseInt(text) / 1024)),
    idlePercent: highest(idle.map(share => 100 * share)),
    weightEditMs: await measureEdit(cluster, idle, target, n => ({ weight: 2 + (n % 200) })),
    effectMs: await measureEffect(cluster, target),
    enabledEditMs: await measureEdit(cluster, idle, await resourceOf('app-1'), n => ({ enabled: n % 2 === 1 })),
    startSeconds: await measureStart(cluster),
  };
  await removeRunDirectory(run);
  return result;
}

async function main() {
  const [options, results] = [readOptions(DEFAULTS), []];
  for (const resources of options.resources) {
    results.push(await measure(resources, options));
    console.log(Object.entries(results.at(-1)).map(pair => pair.join(' ')).join(', '));
  }
  const isMet = result => result.resources > 20_000 || Object.entries(TARGETS).every(([name, limit]) => result[name] <= limit);
  const ok = results.every(isMet);
  console.log(JSON.stringify({ nodes: options.nodes, results, targets: TARGETS, ok }));
  process.exitCode = ok ? 0 : 1;
}

main();
