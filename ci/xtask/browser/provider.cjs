// An OpenID provider for the tests: oidc-provider with its own forms, which take any name and password.
// Arguments: the directory of the certificate, and the console's origin. It prints its address.

const { readFileSync } = require('node:fs');
const { createServer } = require('node:https');

const [certificates, origin] = process.argv.slice(2);
const tls = { cert: readFileSync(`${certificates}/node.pem`), key: readFileSync(`${certificates}/node.key`) };

const server = createServer(tls).listen(0, '127.0.0.1', async () => {
  const { default: Provider } = await import(require.resolve('oidc-provider'));
  const issuer = `https://127.0.0.1:${server.address().port}`;
  const provider = new Provider(issuer, {
    clients: [{ client_id: 'weir', token_endpoint_auth_method: 'none', redirect_uris: [`${origin}/`], post_logout_redirect_uris: [`${origin}/`] }],
    pkce: { required: () => true },
    claims: { openid: ['sub'], email: ['email', 'email_verified'] },
    conformIdTokenClaims: false,
    findAccount: (_, name) => ({ accountId: name, claims: () => ({ sub: `id of ${name}`, email: name, email_verified: true }) }),
  });
  server.on('request', provider.callback());
  console.log(issuer);
});
