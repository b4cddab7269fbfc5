// The calls about single objects.
//
// The AIS API reaches every bucket, but redirects to other nodes unless a header forbids it. A link cannot send one,
// so links use the S3 API, in which every node serves every object. So do uploads, which keep their type there.

import { aisAddress, bucketParts, namePath } from './place.js';
import { Refusal, readLink, send } from './request.js';
import { escaped } from './signature.js';
import { uploadFile } from './uploads.js';

const RELAY = { 'Weir-Relay': 'true' };
/** The AIS API honors `If-None-Match` only in the protocol of mounts. */
const CONDITIONAL = { 'Weir-Relay': 'mount' };
/** Otherwise the browser sends `no-cache`, which makes the node ask the origin. */
const AS_CACHED = { ...RELAY, 'Cache-Control': 'no-store' };

/** The objects of one bucket. */
export class Objects {
  /** @type {Promise<boolean> | undefined} */
  #isInS3;

  /** @param {string} bucket @param {string} holder The bucket that it stands for, or the same one. */
  constructor(bucket, holder) {
    this.bucket = bucket;
    this.holder = holder;
  }

  /**
   * Whether S3 knows the bucket by its name. It has no namespaces, and one bucket may hide another of the same name.
   */
  isInS3() {
    const { namespace, name } = bucketParts(this.bucket);
    const look = async () => (await send('HEAD', `/s3/${escaped(name)}`)).headers.get('Weir-Bucket') === this.holder;
    return (this.#isInS3 ??= namespace ? Promise.resolve(false) : look().catch(() => false));
  }

  /**
   * The headers of an object.
   * @param {string} name
   * @param {boolean} [asksOrigin]
   */
  async head(name, asksOrigin = false) {
    const { path, query } = await this.#address(name);
    /** @param {Record<string, string>} [range] */
    const ask = async range => {
      const headers = { ...(asksOrigin ? RELAY : AS_CACHED), ...range };
      return (await send('HEAD', path, { query: { ...query, cached: true }, headers })).headers;
    };
    // A proxy that compresses drops `Content-Length`. With a range, the browser accepts no compression.
    return ask({ Range: 'bytes=0-' }).catch(async error => {
      if (!(error instanceof Refusal && error.status === 416)) throw error;
      return new Headers({ 'content-length': '0', ...Object.fromEntries(await ask()) });
    });
  }

  /**
   * Some bytes of an object, or of a member if the object is an archive.
   * @param {string} name
   * @param {number} start
   * @param {number} length
   * @param {{archpath?: string, signal?: AbortSignal}} options
   */
  async read(name, start, length, { archpath, signal }) {
    if (length === 0) return new Uint8Array();
    const { path, query } = this.#inAis(name);
    const headers = { ...AS_CACHED, Range: `bytes=${start}-${start + length - 1}` };
    const answer = await send('GET', path, { query: { ...query, archpath }, headers, signal });
    return new Uint8Array(await answer.arrayBuffer());
  }

  /**
   * A URL that reads an object.
   * @param {string} name
   * @param {{seconds?: number, saveAs?: string}} options
   */
  async link(name, { seconds, saveAs }) {
    const { path, query } = await this.#address(name);
    const disposition = saveAs && `attachment; filename*=UTF-8''${escaped(saveAs)}`;
    return readLink(path, { ...query, 'response-content-disposition': disposition }, seconds);
  }

  /** @param {string} name @param {File} file @param {import('./uploads.js').Terms} terms */
  async upload(name, file, terms) {
    const headers = terms.isNew && !(await this.isInS3()) ? CONDITIONAL : RELAY;
    await uploadFile({ ...(await this.#address(name)), headers }, file, terms);
  }

  /** @param {string} name */
  async #address(name) {
    if (!(await this.isInS3())) return this.#inAis(name);
    return { path: `/s3/${escaped(bucketParts(this.bucket).name)}/${namePath(name)}`, query: {} };
  }

  /** @param {string} name */
  #inAis(name) {
    const { path, query } = aisAddress('objects', this.bucket);
    return { path: `${path}/${namePath(name)}`, query };
  }
}
