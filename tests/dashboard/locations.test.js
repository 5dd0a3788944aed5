// The page for location databases. tests/locations.rs checks how the nodes copy and use them.
const { assert, emptyCluster, open, submit, test, visit } = require('./harness');

/** Returns a file in MaxMind's format, in which 0.0.0.0/1 is in Germany. */
function database() {
  const text = value => [0x40 | value.length, ...Buffer.from(value)];
  const tree = [0, 0, 17, 0, 0, 1];
  const record = [0xe1, ...text('country_code'), ...text('DE')];
  const numbers = { record_size: 24, ip_version: 4, binary_format_major_version: 2, binary_format_minor_version: 0 };
  const metadata = [
    [0xab, 0xcd, 0xef, ...Buffer.from('MaxMind.com'), 0xe9],
    ...Object.entries(numbers).map(([name, value]) => [...text(name), 0xa1, value]),
    [...text('node_count'), 0xc1, 1],
    [...text('build_epoch'), 0x01, 0x02, 1],
    [...text('database_type'), ...text('<b>Test')],
    [...text('languages'), 0x00, 0x04],
    [...text('description'), 0xe0],
  ];
  return Buffer.from([...tree, ...Buffer.alloc(16), ...record, ...metadata.flat()]);
}

test('a location database is listed and removed', async () => {
  const on = await emptyCluster();
  const file = database();
  const { uploadId } = await on.api('PUT', '/location-upload', { size: file.length });
  await on.api('PUT', '/location-upload/part', { uploadId, offset: 0, data: file.toString('base64') });
  await on.api('PUT', '/location-database', { uploadId });
  const page = await open('administrator', { on });
  assert.match(await visit(page, '/dns/locations'), /country\s+<b>Test[^]*on all nodes/);

  const { command } = await submit(page, '/dns/locations/country/remove');
  assert.equal(command, 'pangolinctl location-database remove country');
  assert.match(await visit(page, '/dns/locations'), /The cluster has no location databases/);
});
