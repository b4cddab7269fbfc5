// Uploads files, one after the other. An upload goes on while the user opens other views.

import { listEntries } from '../api/catalog.js';
import { folderOf } from '../api/place.js';
import { Refusal, unlessAbsent } from '../api/request.js';
import { prompt } from '../ui/dialog.js';
import { checkbox, field, input, option } from '../ui/fields.js';
import { count, messageOf, percent, plural } from '../ui/format.js';
import { notify, withProgress } from '../ui/notices.js';
import { button } from '../ui/widgets.js';

/** @typedef {import('../api/objects.js').Objects} Objects */

/** @param {Objects} objects @param {string} prefix @param {() => unknown} uploaded */
export function uploadButton(objects, prefix, uploaded) {
  const ask = async () => {
    const [files, folder, replaces] = [
      input({ type: 'file', multiple: true, required: true }),
      input({ value: folderOf(prefix) }),
      checkbox(),
    ];
    const body = [
      field('Files', files),
      field('Prefix', folder, 'Each object key begins with this. End it with a slash to make a folder.'),
      option('Replace objects that exist', replaces),
    ];
    if (!(await prompt({ title: `Upload to ${objects.bucket}`, body, verb: 'Upload' }))) return;
    await uploadAll(objects, folder.value, [...(files.files ?? [])], replaces.checked).finally(uploaded);
  };
  return button('Upload', ask, { kind: 'primary', icon: 'upload' });
}

/** @param {Objects} objects @param {string} prefix @param {File[]} files @param {boolean} replaces */
async function uploadAll(objects, prefix, files, replaces) {
  let [stored, kept] = [0, 0];
  const isCancelled = await withProgress(async (say, signal) => {
    for (const [i, file] of files.entries()) {
      const name = prefix + file.name;
      /** @param {number} bytes */
      const progress = bytes =>
        say(`Uploading ${file.name} (${i + 1} of ${files.length}): ${percent(bytes / (file.size || 1))}`);
      try {
        signal.throwIfAborted();
        if (!replaces && (await exists(objects, name))) kept += 1;
        else await objects.upload(name, file, { isNew: !replaces, progress, signal }).then(() => (stored += 1));
      } catch (error) {
        if (signal.aborted) return true;
        // Another writer has stored the name meanwhile.
        if (error instanceof Refusal && error.status === 412 && !error.mayHaveEffect) {
          kept += 1;
          continue;
        }
        throw new Error(
          `${file.name}: ${messageOf(error)} (${count(stored)} of ${plural(files.length, 'file')} uploaded)`,
        );
      }
    }
    return false;
  });
  const others = kept ? ` Kept ${plural(kept, 'existing object')}.` : '';
  notify(`${isCancelled ? 'Cancelled. ' : ''}Uploaded ${plural(stored, 'file')}.${others}`);
}

/** A handler for `catch` that runs `other` if the permission is missing. @param {() => Promise<boolean>} other */
const ifDenied = other => (/** @type {unknown} */ error) =>
  error instanceof Refusal && error.status === 403 ? other() : Promise.reject(error);

/** Some origins ignore the precondition of an upload. @param {Objects} objects @param {string} name */
function exists(objects, name) {
  const isListed = async () =>
    (await listEntries({ bucket: objects.bucket, name }, { limit: 1, recursive: true })).entries[0]?.name === name;
  const unknown = new Error('you may not see whether this object exists: choose to replace objects, or another prefix');
  return objects
    .head(name, true)
    .catch(unlessAbsent)
    .then(Boolean, ifDenied(isListed))
    .catch(ifDenied(() => Promise.reject(unknown)));
}
