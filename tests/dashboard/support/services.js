// Starts Postgres and Valkey (or Redis), if they are installed.
const { randomUUID } = require('node:crypto');
const fs = require('node:fs');
const path = require('node:path');
const { Daemon, freePort, succeed, until } = require('./processes');

/** Debian keeps the programs of Postgres out of the search path. */
function findProgram(...names) {
  const versions = fs.existsSync('/usr/lib/postgresql') ? fs.readdirSync('/usr/lib/postgresql') : [];
  const directories = [...process.env.PATH.split(':'), ...versions.map(version => `/usr/lib/postgresql/${version}/bin`)];
  return names.flatMap(name => directories.map(directory => path.join(directory, name))).find(fs.existsSync);
}

const waitUntilReady = server => until(server.log, () => /ready to accept connections/i.test(server.output));

async function startPostgres(run) {
  const program = findProgram('postgres');
  if (!program) return undefined;
  const [cwd, port, password] = [path.join(run, 'postgres'), await freePort(), randomUUID()];
  const options = { cwd };
  fs.mkdirSync(cwd, { mode: 0o700 });
  fs.writeFileSync(path.join(cwd, 'password'), password);
  if (process.getuid() === 0) {
    [options.uid, options.gid] = (await Promise.all(['-u', '-g'].map(flag => succeed('id', [flag, 'postgres'])))).map(Number);
    fs.chownSync(cwd, options.uid, options.gid);
  }
  const init = '-D data -U pangolin -E UTF8 --locale=C --no-sync --pwfile=password -A scram-sha-256';
  await succeed(path.join(path.dirname(program), 'initdb'), init.split(' '), options);
  const words = ['-D', 'data', '-F', '-k', '', '-c', 'dynamic_shared_memory_type=mmap', '-h', '127.0.0.1', '-p', port];
  await waitUntilReady(new Daemon(path.join(run, 'postgres.log'), program, words, options).spawn());
  return { url: `postgres://pangolin@127.0.0.1:${port}/postgres?sslmode=disable`, password };
}

async function startValkey(run) {
  const program = findProgram('valkey-server', 'redis-server');
  if (!program) return undefined;
  const [config, port, password] = [path.join(run, 'valkey.conf'), await freePort(), randomUUID()];
  fs.writeFileSync(config, `bind 127.0.0.1\nport ${port}\nsave ""\nrequirepass ${password}\n`, { mode: 0o600 });
  await waitUntilReady(new Daemon(path.join(run, 'valkey.log'), program, [config], { cwd: run }).spawn());
  return { url: `valkey://127.0.0.1:${port}`, password };
}

/** Returns `{ postgres, valkey }`, each with `url` and `password`, or undefined. */
async function startServices(run) {
  const [postgres, valkey] = await Promise.all([startPostgres(run), startValkey(run)]);
  return { postgres, valkey };
}

module.exports = { startServices };
