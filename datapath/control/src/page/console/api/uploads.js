// Stores a file. A large one goes in parts, so that no request outlasts its signature and a retry repeats little.

import { eachAtOnce } from '../ui/tasks.js';
import { Refusal, send, xmlField } from './request.js';
import { session } from './session.js';

/** @typedef {import('./request.js').Options} Options */
/** @typedef {{isNew: boolean, progress: (bytes: number) => void, signal: AbortSignal}} Terms */
/** @typedef {(method: string, options: Options) => Promise<Response>} Call A request about the object. */
/**
 * @typedef {object} Api The differences between the multipart uploads of S3 and AIS.
 * @property {Options} creation
 * @property {(answer: string) => string} uploadId
 * @property {(etags: string[]) => Options} completion
 */

const PART_BYTES_MIN = 8 << 20;
/** The limit of S3. */
const PARTS_MAX = 10_000;

/** @type {Api} */
const S3 = {
  creation: { query: { uploads: '' } },
  uploadId: answer => xmlField(answer, 'UploadId'),
  completion(etags) {
    const parts = etags.map((etag, i) => `<Part><PartNumber>${i + 1}</PartNumber><ETag>${etag}</ETag></Part>`);
    return { body: `<CompleteMultipartUpload>${parts.join('')}</CompleteMultipartUpload>` };
  },
};
/** @type {Api} */
const AIS = {
  creation: { json: { action: 'mpt-upload' } },
  uploadId: answer => answer,
  completion: etags => ({ json: { action: 'mpt-complete', value: etags.map((_, i) => ({ 'part-number': i + 1 })) } }),
};

/**
 * If the file `isNew`, the node refuses it with 412 where an object exists.
 * @param {{path: string} & Options} object Its path, and the query and headers of all its requests.
 * @param {File} file
 * @param {Terms} terms
 */
export async function uploadFile({ path, query, headers }, file, terms) {
  // After a logout, the abort still needs this session.
  const key = session();
  /** @type {Call} */
  const call = (method, more) =>
    send(method, path, {
      key,
      isIdempotent: true,
      ...more,
      query: { ...query, ...more.query },
      headers: { ...headers, ...more.headers },
    });
  if (file.size > PART_BYTES_MIN) await inParts(call, path.startsWith('/s3/') ? S3 : AIS, file, terms);
  else await call('PUT', { body: file, headers: condition(terms), progress: terms.progress, signal: terms.signal });
}

/** @param {Terms} terms */
const condition = ({ isNew }) => (isNew ? { 'If-None-Match': '*' } : undefined);

/**
 * Only the parts can be cancelled: an abort needs the upload's ID, and a completion cannot be taken back.
 * @param {Call} call
 * @param {Api} api
 * @param {File} file
 * @param {Terms} terms
 */
async function inParts(call, api, file, terms) {
  const headers = { 'Content-Type': file.type || 'application/octet-stream' };
  const query = { uploadId: api.uploadId(await (await call('POST', { ...api.creation, headers })).text()) };
  const failed = new AbortController();
  const signal = AbortSignal.any([terms.signal, failed.signal]);
  // If this fails too, the cluster's cleanup removes the parts.
  const abort = () => call('DELETE', { query, keepalive: true }).catch(() => {});
  addEventListener('pagehide', abort);
  try {
    const partBytes = Math.max(PART_BYTES_MIN, Math.ceil(file.size / PARTS_MAX));
    const parts = Array.from({ length: Math.ceil(file.size / partBytes) }, () => ({ sent: 0, etag: '' }));
    await eachAtOnce([...parts.entries()], async ([i, part]) => {
      /** @param {number} bytes */
      const progress = bytes => {
        part.sent = bytes;
        terms.progress(parts.reduce((sum, { sent }) => sum + sent, 0));
      };
      const body = file.slice(i * partBytes, (i + 1) * partBytes);
      const answer = await call('PUT', { query: { ...query, partNumber: i + 1 }, body, progress, signal });
      // A proxy that compresses marks each ETag as weak.
      part.etag = answer.headers.get('ETag')?.replace(/^W\//, '') ?? '';
    });
    signal.throwIfAborted();
    const completion = { ...api.completion(parts.map(part => part.etag)), query, headers: condition(terms) };
    const result = await (await call('POST', completion)).text();
    // S3 may send the status of a slow completion before it knows the result.
    const code = xmlField(result, 'Code');
    if (code) throw new Refusal(code === 'PreconditionFailed' ? 412 : 500, result);
  } catch (error) {
    failed.abort();
    await abort();
    throw error;
  } finally {
    removeEventListener('pagehide', abort);
  }
}
