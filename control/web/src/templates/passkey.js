// Creates passkeys and signs in with them. Without this script, the forms stay hidden.
(() => {
  const form = document.querySelector('form[data-passkey]');
  if (!form || !window.PublicKeyCredential) return;
  const { passkey, challenge, host, user, name } = form.dataset;
  const decode = text => Uint8Array.from(atob(text.replace(/-/g, '+').replace(/_/g, '/')), c => c.charCodeAt(0));
  const encode = bytes =>
    btoa(String.fromCharCode(...new Uint8Array(bytes))).replace(/\+/g, '-').replace(/\//g, '_').replace(/=/g, '');
  const send = fields => {
    for (const field in fields) form.elements[field].value = fields[field];
    form.submit();
  };
  const bytes = new TextEncoder();
  const publicKey = passkey === 'create'
    ? {
        challenge: bytes.encode(challenge),
        rp: { id: host, name: host },
        user: { id: bytes.encode(user), name, displayName: name },
        pubKeyCredParams: [-7, -8, -257].map(alg => ({ type: 'public-key', alg })),
        authenticatorSelection: { residentKey: 'required', userVerification: 'required' },
        excludeCredentials: (form.dataset.known || '').split(' ').filter(id => id)
          .map(id => ({ type: 'public-key', id: decode(id) })),
      }
    : { challenge: bytes.encode(challenge), rpId: host, userVerification: 'required' };
  const create = async () => {
    const { response } = await navigator.credentials.create({ publicKey });
    send({
      client: encode(response.clientDataJSON),
      data: encode(response.getAuthenticatorData()),
      // Extensions of browsers can lack these. The cluster then reads the key from the data.
      key: encode(response.getPublicKey?.() ?? []),
      algorithm: response.getPublicKeyAlgorithm?.() ?? '',
    });
  };
  const signIn = async options => {
    const { rawId, response } = await navigator.credentials.get({ publicKey, ...options });
    send({
      id: encode(rawId),
      client: encode(response.clientDataJSON),
      data: encode(response.authenticatorData),
      signature: encode(response.signature),
      user: encode(response.userHandle ?? []),
    });
  };
  const error = form.querySelector('[role=alert]');
  // People cancel the dialog, or have no passkey for this host.
  const failed = reason => { if (reason.name !== 'AbortError') error.hidden = false; };
  let automatic = new AbortController();
  form.addEventListener('submit', event => {
    event.preventDefault();
    error.hidden = true;
    automatic.abort();
    (passkey === 'create' ? create() : signIn({})).catch(failed);
  });
  form.hidden = false;
  if (passkey === 'get' && PublicKeyCredential.isConditionalMediationAvailable) {
    PublicKeyCredential.isConditionalMediationAvailable().then(offered => {
      if (offered) signIn({ mediation: 'conditional', signal: automatic.signal }).catch(() => {});
    });
  }
})();
