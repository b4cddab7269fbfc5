// The caller: its credential, and requests in its name. The credential stays in this variable, and ends with the page.
let caller = null;
// The node's clock minus the browser's, in milliseconds. A signature is valid for the node's time only.
let clockOffset = 0;

// SHA-256 (FIPS 180-4). Browsers offer theirs only to pages that come over HTTPS or from loopback.
const PRIMES = [...Array(312).keys()].filter(n => n > 1 && ![...Array(n).keys()].some(d => d > 1 && n % d === 0));
const fraction = root => (root % 1) * 2 ** 32 | 0;
const ROUNDS = PRIMES.map(prime => fraction(Math.cbrt(prime)));
const sha256 = bytes => {
  const padded = new Uint8Array((bytes.length + 72) & ~63), view = new DataView(padded.buffer);
  padded.set([...bytes, 0x80]);
  view.setUint32(padded.length - 4, bytes.length * 8);
  const turn = (x, n) => x >>> n | x << 32 - n;
  let state = PRIMES.slice(0, 8).map(prime => fraction(Math.sqrt(prime)));
  for (let block = 0; block < padded.length; block += 64) {
    const w = [];
    let [a, b, c, d, e, f, g, h] = state;
    for (let i = 0; i < 64; i += 1) {
      const [x, y] = [w[i - 15], w[i - 2]];
      w[i] = i < 16 ? view.getInt32(block + 4 * i)
        : w[i - 16] + (turn(x, 7) ^ turn(x, 18) ^ x >>> 3) + w[i - 7] + (turn(y, 17) ^ turn(y, 19) ^ y >>> 10) | 0;
      const first = h + (turn(e, 6) ^ turn(e, 11) ^ turn(e, 25)) + (e & f ^ ~e & g) + ROUNDS[i] + w[i];
      const second = (turn(a, 2) ^ turn(a, 13) ^ turn(a, 22)) + (a & b ^ a & c ^ b & c);
      [a, b, c, d, e, f, g, h] = [first + second | 0, a, b, c, d + first | 0, e, f, g];
    }
    state = [a, b, c, d, e, f, g, h].map((word, i) => word + state[i] | 0);
  }
  return state.flatMap(word => [24, 16, 8, 0].map(shift => word >>> shift & 255));
};
const utf8 = text => [...new TextEncoder().encode(text)];
const hex = bytes => bytes.map(byte => byte.toString(16).padStart(2, '0')).join('');
const hmac = (key, text) => {
  const short = key.length > 64 ? sha256(key) : key;
  const pad = mask => Array.from({ length: 64 }, (_, i) => (short[i] ?? 0) ^ mask);
  return sha256([...pad(0x5c), ...sha256([...pad(0x36), ...utf8(text)])]);
};
const escaped = text => encodeURIComponent(text).replace(/[!'()*]/g, c => '%' + c.charCodeAt(0).toString(16).toUpperCase());

// The URL of a request. With a key it is presigned (Signature Version 4), so the secret never leaves the browser.
const urlOf = (method, path, parameters = {}, seconds = 900) => {
  const queryOf = all => Object.keys(all).sort().map(name => escaped(name) + '=' + escaped(all[name])).join('&');
  if (!caller?.secret) return location.origin + path + (queryOf(parameters) && '?' + queryOf(parameters));
  const date = new Date(Date.now() + clockOffset).toISOString().replace(/[-:]|\.\d+/g, '');
  const scope = [date.slice(0, 8), document.documentElement.dataset.region, 's3', 'aws4_request'];
  const query = queryOf({
    ...parameters, 'X-Amz-Algorithm': 'AWS4-HMAC-SHA256', 'X-Amz-Credential': [caller.id, ...scope].join('/'),
    'X-Amz-Date': date, 'X-Amz-Expires': seconds, 'X-Amz-SignedHeaders': 'host',
  });
  const request = [method, path.replaceAll('%2F', '/'), query, 'host:' + location.host, '', 'host', 'UNSIGNED-PAYLOAD'];
  const signed = ['AWS4-HMAC-SHA256', date, scope.join('/'), hex(sha256(utf8(request.join('\n'))))].join('\n');
  return `${location.origin}${path}?${query}&X-Amz-Signature=${hex([...scope, signed].reduce(hmac, utf8('AWS4' + caller.secret)))}`;
};
const callersHeaders = () => caller?.token ? { Authorization: 'Bearer ' + caller.token } : {};

// The error for a refusal of either API, with the node's own words.
const refusal = (status, text) => {
  const ofS3 = () => text.startsWith('<') ? new DOMParser().parseFromString(text, 'application/xml').querySelector('Message')?.textContent : null;
  const ofAis = () => text.startsWith('{') ? JSON.parse(text).message : text;
  const plain = { 403: 'access denied', 404: 'it does not exist' }[status] ?? 'status ' + status;
  return Object.assign(new Error(ofS3() ?? (ofAis() || plain)), { status });
};
const fetched = async (url, method = 'GET', headers = {}) => {
  const answer = await fetch(url, { method, headers: { ...callersHeaders(), ...headers }, cache: 'no-store' });
  const offset = Date.parse(answer.headers.get('Date')) - Date.now();
  clockOffset = Math.abs(offset) > 5000 ? offset : 0;
  if (!answer.ok) throw refusal(answer.status, await answer.text());
  return answer;
};
const ask = (method, path, parameters, headers) => fetched(urlOf(method, path, parameters), method, headers);
