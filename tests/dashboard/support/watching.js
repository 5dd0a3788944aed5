// Measures the processor time of nodes that watch many targets. See scripts/bench/watching.sh.
const assert = require('node:assert/strict');
const fs = require('node:fs');
const { setTimeout: sleep } = require('node:timers/promises');
const { measureProcessor, readOptions, round } = require('./measure');
const { populate } = require('./population');
const { createRunDirectory, removeRunDirectory } = require('./processes');
const { startCluster } = require('./setup');

/** Two rounds of probes. */
const SECONDS = 60;

async function measure(cluster, resources) {
  // The default backend needs an interface for each node.
  for (const node of cluster.nodes) {
    fs.writeFileSync(node.config, fs.readFileSync(node.config, 'utf8').replace('backend = "in-process"', `interface = "pg${process.pid}-${node.name}"`));
    await node.stop();
    await cluster.recover();
  }
  await populate(cluster, { sites: 20, resources, connectors: 20 });
  await sleep(1000 * SECONDS);
  const percent = async () => (await measureProcessor(cluster, () => sleep(1000 * SECONDS))).used.map(time => round((100 * time) / SECONDS));
  const watching = await percent();
  assert.match(await cluster.ctl('status'), new RegExp(`${resources + 1} applications work`));
  await cluster.ctl('settings', 'cluster', '--watch-targets', 'false');
  await sleep(8000);
  console.log(JSON.stringify({ resources, leader: (await cluster.leader()).name, watching, without: await percent() }));
}

const { programs, resources } = readOptions({ resources: 20_000 });
const run = createRunDirectory();
startCluster(run, programs).then(cluster => measure(cluster, resources)).finally(() => removeRunDirectory(run));
