// Browses buckets and objects with the caller's rights. The address is `#/BUCKET/PREFIX`, or `#=BUCKET/NAME` for an object.
const PAGE_NAMES = 200;
// Counts the views, so that a late answer for an earlier one is dropped.
let views = 0;

const placeOf = (bucket, name, isObject) => '#' + (isObject ? '=' : '/') + (bucket && escaped(bucket) + '/') + escaped(name).replaceAll('%2F', '/');
const link = (text, place) => Object.assign(make('a', text), { href: place });
const say = (text, kind) => Object.assign(at('message'), { textContent: text, className: kind ?? 'soft' });
const failed = error => say(error.message, 'bad');
const pathOf = (bucket, name) => {
  if (name === '.' || name === '..') throw new Error('a browser cannot ask for this name: use weir get');
  // A browser would resolve the dots between slashes.
  const hasDots = name.split('/').some(part => part === '.' || part === '..');
  return `/s3/${escaped(bucket)}/${hasDots ? escaped(name) : escaped(name).replaceAll('%2F', '/')}`;
};

const sizeOf = async ({ name, provider, namespace }) => {
  const parameters = { provider, namespace: `@${namespace.uuid}#${namespace.name}`, bsumm_remote: 'false' };
  for (let pause = 50; ; pause = Math.min(2 * pause, 2000)) {
    const { headers } = await ask('HEAD', '/v1/buckets/' + escaped(name), parameters);
    if (headers.has('Ais-Bucket-Summ')) return JSON.parse(headers.get('Ais-Bucket-Summ'));
    parameters.uuid = headers.get('Ais-Xaction-Id');
    await new Promise(done => setTimeout(done, pause));
  }
};

const showBuckets = async view => {
  const list = async parameters => (await (await ask('GET', '/v1/buckets', parameters)).json()) ?? [];
  const uri = ({ name, provider, namespace }) => `${{ aws: 's3', gcp: 'gs', azure: 'az' }[provider] ?? provider}://`
    + (namespace.uuid && '@' + namespace.uuid) + (namespace.name && '#' + namespace.name) + (namespace.uuid || namespace.name ? '/' : '') + name;
  const [all, known] = [await list({}), new Set((await list({ presence: '2' })).map(uri))];
  if (view !== views) return;
  // A size costs the cluster a count. So sizes are asked for one at a time, and only for rows on the screen.
  let counting = Promise.resolve();
  const count = async cell => {
    if (view !== views) return;
    const { ObjCount: objects, TotalSize: total } = await sizeOf(cell.bucket);
    const isOwn = cell.bucket.provider === 'ais' && !cell.bucket.namespace.uuid;
    const number = Number(objects.obj_count_present);
    cell.textContent = isOwn ? `${size(Number(total.size_all_present_objs))} in ${number} ${number === 1 ? 'object' : 'objects'}`
      : size(Number(total.size_on_disk)) + ' cached';
  };
  const seen = new IntersectionObserver(cells => cells.filter(cell => cell.isIntersecting).forEach(({ target }) => {
    seen.unobserve(target);
    counting = counting.then(() => count(target)).catch(() => { target.textContent = '–'; });
  }));
  const sizeCell = bucket => {
    if (!known.has(uri(bucket))) return 'nothing cached';
    const cell = Object.assign(make('span', '…'), { bucket });
    seen.observe(cell);
    return cell;
  };
  // The S3 API, which the page lists with, has no namespaces.
  const nameCell = bucket => bucket.namespace.uuid || bucket.namespace.name ? uri(bucket) : link(uri(bucket), placeOf(bucket.name, ''));
  table('entries', 'No bucket is open to you.', [['Bucket', nameCell], ['Size', sizeCell]], all);
};

const showPrefix = async (view, bucket, prefix, rows = [], token = null) => {
  const parameters = { 'list-type': '2', 'encoding-type': 'url', delimiter: '/', prefix, 'max-keys': PAGE_NAMES };
  const answer = await ask('GET', '/s3/' + escaped(bucket), token ? { ...parameters, 'continuation-token': token } : parameters);
  const page = new DOMParser().parseFromString(await answer.text(), 'application/xml');
  if (view !== views) return;
  const text = (element, name) => element.querySelector(name)?.textContent;
  const all = [
    ...rows,
    ...[...page.querySelectorAll('CommonPrefixes')].map(row => ({ name: decodeURIComponent(text(row, 'Prefix')) })),
    ...[...page.querySelectorAll('Contents')].map(row => (
      { name: decodeURIComponent(text(row, 'Key')), bytes: Number(text(row, 'Size')), time: text(row, 'LastModified') })),
  ];
  const start = prefix.lastIndexOf('/') + 1;
  table('entries', 'Nothing is here.', [
    ['Name', row => link(row.name.slice(start) || '(this folder)', placeOf(bucket, row.name, 'bytes' in row))],
    ['Size', row => 'bytes' in row ? size(row.bytes) : ''],
    ['Changed', row => clock(row.time)],
  ], all);
  const next = text(page, 'NextContinuationToken');
  at('more').hidden = !next;
  at('more').onclick = () => showPrefix(view, bucket, prefix, all, next).catch(failed);
};

const download = async (path, file) => {
  const parameters = { 'response-content-disposition': `attachment; filename*=UTF-8''${escaped(file)}` };
  // A link cannot carry a token, so such a download passes through the browser's memory.
  const blob = caller?.token && new Blob([await (await ask('GET', path)).blob()], { type: 'application/octet-stream' });
  const href = blob ? URL.createObjectURL(blob) : urlOf('GET', path, parameters);
  Object.assign(make('a'), { href, download: file }).click();
  if (blob) setTimeout(() => URL.revokeObjectURL(href), 60000);
};

const showObject = async (view, bucket, name) => {
  const path = pathOf(bucket, name), { headers } = await ask('HEAD', path, { cached: 'true' });
  if (view !== views) return;
  const [bytes, cached] = [Number(headers.get('Content-Length')), headers.get('Weir-Cached-Bytes')];
  const inCache = () => Number(cached) >= bytes ? 'all of it' : Number(cached) ? `${size(Number(cached))} of it` : 'nothing of it';
  const named = { Type: 'Content-Type', ETag: 'ETag', Version: 'x-amz-version-id', 'Storage class': 'x-amz-storage-class', Tags: 'x-amz-tagging-count' };
  const facts = [
    ['Size', size(bytes) + (bytes < 1024 ? '' : ` (${bytes} bytes)`)],
    ['Changed', clock(headers.get('Last-Modified'))],
    ['Cached', cached === null ? null : inCache()],
    ['Expires', clock(headers.get('x-amz-expiration')?.match(/expiry-date="([^"]*)"/)?.[1])],
    ...Object.entries(named).map(([fact, field]) => [fact, headers.get(field)]),
    ...[...headers].filter(([field]) => field.startsWith('x-amz-meta-')),
  ];
  at('facts').replaceChildren(...facts.filter(([, value]) => value).flatMap(([fact, value]) => [make('dt', fact), make('dd', value)]));
  at('object').hidden = false;
  at('download').onclick = () => download(path, name.split('/').pop() || 'object').catch(failed);
  at('share').onclick = () => {
    if (caller?.token) return say('A link needs a signature: log in with an access key.', 'bad');
    Object.assign(at('link'), { hidden: false, value: urlOf('GET', path, {}, at('lifetime').value) }).select();
    say(caller ? 'Whoever has this link can read the object until it ends, or until your key is revoked.' : 'This link has no signature, and no end.');
  };
};

const upload = (path, file) => new Promise((done, fail) => {
  const request = new XMLHttpRequest();
  request.open('PUT', urlOf('PUT', path));
  for (const [name, value] of Object.entries(callersHeaders())) request.setRequestHeader(name, value);
  request.upload.onprogress = ({ loaded }) => say(`${file.name}: ${size(loaded)} of ${size(file.size)}`);
  request.onload = () => request.status === 200 ? done() : fail(refusal(request.status, request.responseText));
  request.onerror = () => fail(new Error('the node refused the upload, or the connection broke'));
  request.send(file);
});

const uploadAll = async (bucket, prefix, files) => {
  let stored = 0;
  for (const file of files) {
    const path = pathOf(bucket, prefix + file.name), exists = await ask('HEAD', path).then(() => true, () => false);
    if (exists && !confirm(`${prefix}${file.name} exists. Replace it?`)) continue;
    await upload(path, file).catch(error => { throw new Error(`${file.name}: ${error.message} (${stored} of ${files.length} were stored)`); });
    stored += 1;
  }
  await show();
  say(`${stored} of ${files.length} stored.`, 'good');
};

// Shows the view that the address names.
const show = async () => {
  const view = ++views, isObject = location.hash.startsWith('#=');
  [at('cluster-view').hidden, at('objects-view').hidden] = [browses() || !hasState, !browses()];
  at('to-cluster').ariaCurrent = browses() ? null : 'page';
  at('to-objects').ariaCurrent = browses() ? 'page' : null;
  for (const id of ['object', 'link', 'more', 'uploading']) at(id).hidden = true;
  for (const id of ['entries', 'message', 'facts']) at(id).replaceChildren();
  if (!browses()) return;
  try {
    const [bucket, ...parts] = decodeURIComponent(location.hash.slice(2)).split('/'), name = parts.join('/');
    const folders = parts.slice(0, -1).map((part, i) => link(part || '(empty)', placeOf(bucket, parts.slice(0, i + 1).join('/') + '/')));
    const crumbs = [link('All buckets', '#/'), ...(bucket ? [link(bucket, placeOf(bucket, '')), ...folders, parts.at(-1) ?? ''] : [])];
    at('crumbs').replaceChildren(...crumbs.flatMap((crumb, i) => i ? [' / ', crumb] : [crumb]));
    at('place').value = bucket && bucket + '/' + name;
    at('uploading').hidden = !bucket || isObject;
    at('files').onchange = ({ target }) => {
      uploadAll(bucket, name.slice(0, name.lastIndexOf('/') + 1), [...target.files]).catch(failed);
      target.value = '';
    };
    await (!bucket ? showBuckets(view) : isObject ? showObject(view, bucket, name) : showPrefix(view, bucket, name));
  } catch (error) {
    if (view === views) failed(at('login').hidden ? error : new Error('Log in to see this.'));
  }
};

const become = async next => {
  [caller, hasState] = [next, false];
  at('login').hidden = Boolean(next);
  Object.assign(at('logout'), { hidden: !next, textContent: 'Log out' + (next?.id ? ' ' + next.id : '') });
  await refresh();
  if (next && !hasState && !location.hash.slice(1)) location.hash = '#/';
  show();
};

at('login').onsubmit = async event => {
  event.preventDefault();
  const [id, secret] = [at('key').value.trim(), at('secret').value.trim()];
  caller = id ? { id, secret } : { token: secret };
  try {
    await ask('POST', '/v1/tokens');
    at('secret').value = at('refused').textContent = '';
    await become(caller);
  } catch (error) {
    [caller, at('refused').textContent] = [null, error.message];
  }
};
at('logout').onclick = () => become(null);
at('go').onsubmit = event => {
  event.preventDefault();
  const [bucket, ...parts] = at('place').value.replace(/^\w+:\/\//, '').split('/');
  location.hash = placeOf(bucket, parts.join('/'));
};
addEventListener('hashchange', () => (!caller && location.search ? refresh().then(show) : show()));
document.addEventListener('visibilitychange', refresh);
const loop = async () => { await refresh(); setTimeout(loop, EVERY); };
loop().then(show);
