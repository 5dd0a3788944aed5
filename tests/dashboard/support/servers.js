// Servers on loopback that the cluster connects to.
const { execFileSync } = require('node:child_process');
const { createHash } = require('node:crypto');
const { once } = require('node:events');
const fs = require('node:fs');
const http = require('node:http');
const path = require('node:path');
const { cluster } = require('../harness');

/** Returns a self-signed certificate for 127.0.0.1, and its key. */
function createCertificate(name, isAuthority) {
  const [cert, key] = ['pem', 'key'].map(suffix => path.join(cluster.directory, `${name}.${suffix}`));
  const extensions = ['-addext', `basicConstraints=CA:${isAuthority}`, '-addext', 'subjectAltName=IP:127.0.0.1'];
  const request = 'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 9'.split(' ');
  execFileSync('openssl', [...request, ...extensions, '-subj', `/CN=${name}`, '-keyout', key, '-out', cert], { stdio: 'pipe' });
  return { cert: fs.readFileSync(cert, 'utf8'), key: fs.readFileSync(key, 'utf8') };
}

/** Starts a server that ends with the test. Returns its port. */
async function listen(context, server) {
  await once(server.listen(0, '127.0.0.1').unref(), 'listening');
  context.after(() => server.close());
  return server.address().port;
}

/**
 * An S3 store with one bucket, whose files are in the map `objects`. It checks the ID of the access key, which headers are signed, and
 * the length and checksum of an upload. A page of a list has two keys. tests/support/s3-rules names the sources, and tests/s3-store also verifies signatures.
 */
function bucketServer(bucket, keyId, objects) {
  return http.createServer(async (request, response) => {
    const { pathname, searchParams } = new URL(request.url, 'http://127.0.0.1');
    const body = Buffer.concat(await request.toArray().catch(() => []));
    const send = (status, content) => response.writeHead(status, { connection: 'close' }).end(content);
    const refuse = (status, code) => send(status, `<Error><Code>${code}</Code></Error>`);
    if (!searchParams.get('X-Amz-Credential')?.startsWith(`${keyId}/`)) return refuse(403, 'InvalidAccessKeyId');
    const signed = searchParams.get('X-Amz-SignedHeaders')?.split(';') ?? [];
    const isUnsigned = name => /^(host$|content-md5$|x-amz-)/.test(name) && !signed.includes(name);
    if (Object.keys(request.headers).some(isUnsigned)) return refuse(403, 'AccessDenied');
    if (!pathname.startsWith(`/${bucket}/`)) return refuse(404, 'NoSuchBucket');
    const key = pathname.slice(bucket.length + 2);
    if (!key) {
      const [prefix, after] = ['prefix', 'continuation-token'].map(name => searchParams.get(name) ?? '');
      const found = [...objects.keys()].filter(name => name.startsWith(prefix) && name > after).sort();
      const entries = found.slice(0, 2).map(name => `<Contents><Key>${name}</Key><Size>${objects.get(name).length}</Size></Contents>`);
      const next = found.length > 2 ? `<NextContinuationToken>${found[1]}</NextContinuationToken>` : '';
      return send(200, `<ListBucketResult><IsTruncated>${found.length > 2}</IsTruncated>${next}${entries.join('')}</ListBucketResult>`);
    }
    if (request.method === 'PUT') {
      if (!request.headers['content-length']) return refuse(411, 'MissingContentLength');
      if (request.headers['content-md5'] !== createHash('md5').update(body).digest('base64')) return refuse(400, 'BadDigest');
    }
    if (request.method === 'PUT') objects.set(key, body);
    else if (request.method === 'DELETE') objects.delete(key);
    else return objects.has(key) ? send(200, objects.get(key)) : refuse(404, 'NoSuchKey');
    return send(200);
  });
}

module.exports = { bucketServer, createCertificate, listen };
