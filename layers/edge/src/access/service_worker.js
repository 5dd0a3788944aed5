// The visitor is signed out. This worker replaces that of the application, which might answer from its cache and so hide the sign-in.
// It handles no requests and deletes nothing. After the sign-in, the browser fetches the application's worker again.
const worker = /** @type {ServiceWorkerGlobalScope} */ (/** @type {unknown} */ (self));

/** @returns {Promise<void>} */
async function reloadVisiblePages() {
  // Otherwise, the application's worker might wait until all tabs are closed. A push subscription would end with the registration.
  if (!(await worker.registration.pushManager?.getSubscription().catch(() => null))) await worker.registration.unregister();
  for (const page of await worker.clients.matchAll({ type: 'window' })) {
    // With its fragment, the address would only scroll. The navigation waits for the activation, so it is not awaited.
    if (page.visibilityState === 'visible') page.navigate(page.url.split('#')[0]).catch(() => {});
  }
}

worker.addEventListener('install', () => worker.skipWaiting());
worker.addEventListener('activate', event => event.waitUntil(reloadVisiblePages()));
