// Uses the types that openapi-typescript has generated.
import createClient from 'openapi-fetch';
import type { paths } from './generated.js';

export async function run(baseUrl: string, key: string): Promise<[string, string | null]> {
  const client = createClient<paths>({ baseUrl, headers: { authorization: `Bearer ${key}` } });
  const read = (siteId: number) => client.GET('/site/{siteId}', { params: { path: { siteId } } });
  const created = await client.PUT('/org/{orgId}/site', { params: { path: { orgId: 'real' } }, body: { name: 'TypeScript' } });
  const [site, missing] = await Promise.all([read(created.data!.data.siteId), read(9999)]);
  return [site.data!.data.name, missing.error!.code];
}
