// Measures the processor time of nodes that watch many targets. See scripts/bench/watching.sh.
const assert = require('node:assert/strict');
const fs = require('node:fs');
const path = require('node:path');
const { setTimeout: sleep } = require('node:timers/promises');
const { Cluster } = require('./cluster');
const { measureProcessor, readOptions, round } = require('./measure');
const { populate } = require('./population');
const { createRunDirectory, removeRunDirectory } = require('./processes');

/** Two rounds of probes. */
const SECONDS = 60;

/** Starts a cluster without Postgres, Valkey and objects, as `init` and `join` leave it. */
async function startEmptyCluster(run, programs, nodes) {
  const cluster = await Cluster.init(path.join(run, 'empty'), programs, 'lab.test');
  await cluster.grow(nodes);
  await cluster.api('PUT', '/org', { orgId: 'lab', name: 'Lab' });
  await cluster.api('PUT', '/org/lab/domain', { baseDomain: 'lab.test' });
  return cluster;
}

async function measure(cluster, { sites, resources }) {
  // The default backend needs an interface for each node.
  for (const node of cluster.nodes) {
    fs.writeFileSync(node.config, fs.readFileSync(node.config, 'utf8').replace('backend = "in-process"', `interface = "pg${process.pid}-${node.name}"`));
    await node.stop();
    await cluster.recover();
  }
  await populate(cluster, { sites, resources, connectors: sites });
  await sleep(1000 * SECONDS);
  const percent = async () => (await measureProcessor(cluster, () => sleep(1000 * SECONDS))).used.map(time => round((100 * time) / SECONDS));
  const watching = await percent();
  assert.match(await cluster.ctl('status'), new RegExp(`\\b${resources} applications work`));
  await cluster.ctl('settings', 'cluster', '--watch-targets', 'false');
  await sleep(8000);
  console.log(JSON.stringify({ resources, leader: (await cluster.leader()).name, watching, without: await percent() }));
}

const { programs, nodes, ...size } = readOptions({ nodes: 3, sites: 20, resources: 20_000 });
const run = createRunDirectory();
startEmptyCluster(run, programs, nodes).then(cluster => measure(cluster, size)).finally(() => removeRunDirectory(run));
