// oidc-provider with a confidential client. It tells addresses and groups only at its UserInfo endpoint.
// Arguments: the directory of the certificate, and the client's secret.
// For each algorithm on its input, it replaces its signing key and prints its address.

const { generateKeyPairSync } = require('node:crypto');
const { readFileSync } = require('node:fs');
const { createServer } = require('node:https');
const { createInterface } = require('node:readline');

const [certificates, client_secret] = process.argv.slice(2);
const tls = { cert: readFileSync(`${certificates}/node.pem`), key: readFileSync(`${certificates}/node.key`) };
const curve = namedCurve => ['ec', { namedCurve }];
const KEYS = { ES256: curve('P-256'), ES384: curve('P-384'), ES512: curve('P-521'), EdDSA: ['ed25519'] };

const server = createServer(tls).listen(0, '127.0.0.1', async () => {
  const { default: Provider } = await import(require.resolve('oidc-provider'));
  const issuer = `https://127.0.0.1:${server.address().port}`;
  for await (const algorithm of createInterface({ input: process.stdin })) {
    const { privateKey } = generateKeyPairSync(...(KEYS[algorithm] ?? ['rsa', { modulusLength: 2048 }]));
    const provider = new Provider(issuer, {
      jwks: { keys: [privateKey.export({ format: 'jwk' })] },
      enabledJWA: { idTokenSigningAlgValues: [algorithm] },
      clients: [{ client_id: 'weir', client_secret, id_token_signed_response_alg: algorithm, redirect_uris: [`${issuer}/back`] }],
      claims: { openid: ['sub'], email: ['email', 'email_verified', 'groups'] },
      findAccount: (_, sub) => ({
        accountId: sub,
        claims: () => ({ sub, email: `${sub}@example.org`, email_verified: true, groups: ['vision', 'speech'] }),
      }),
    });
    server.removeAllListeners('request').on('request', provider.callback());
    console.log(issuer);
  }
});
