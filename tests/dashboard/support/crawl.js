// Follows the links of the dashboard to one example of each kind of page.
const { routeOf } = require('./coverage');

/** Links to these pages are correct, although they are not routes of the dashboard. */
const OTHER_PAGES = /^\/(account|applications|sign-in|sign-out|api)(\/|$)/;

/**
 * Calls `load(address, route, worker)` for the seeds, and for one link to each other route. A page with other fields in its query
 * counts as another kind. `load` returns the links of the page. Returns the links that lead to no route.
 */
async function crawl(seeds, load, workers = 1) {
  const [queue, kinds, broken] = [[], new Set(), new Set()];
  const add = (link, from) => {
    const { pathname, search, searchParams } = new URL(link, 'https://localhost');
    const route = routeOf(pathname);
    if (!route && !OTHER_PAGES.test(pathname)) broken.add(`${from} links to ${pathname}`);
    const kind = `${route?.pattern}?${route?.kind === 'page' ? ([...searchParams.keys()].sort()[0] ?? '') : ''}`;
    if (route && !(from && kinds.has(kind))) queue.push([pathname + search, route]);
    kinds.add(kind);
  };
  for (const seed of seeds) add(seed);
  // Links are added in the order of their pages, so every run finds the same examples.
  while (queue.length > 0) {
    const [round, links] = [queue.splice(0), []];
    const remaining = round.entries();
    const work = async (_, worker) => {
      for (const [index, [address, route]] of remaining) links[index] = await load(address, route, worker);
    };
    await Promise.all(Array.from({ length: workers }, work));
    round.forEach(([address], index) => links[index].forEach(link => add(link, address)));
  }
  return [...broken];
}

/** Returns the links and the actions of forms that stay on the control host. */
const linksIn = html => [...html.matchAll(/<(?:a|form) [^>]*?(?:href|action)="(\/[^"]*)"/g)].map(([, link]) => link.replaceAll('&amp;', '&'));

module.exports = { crawl, linksIn };
