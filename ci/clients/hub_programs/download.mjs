// Downloads the repository that the argument names into HF_HUB_CACHE.
import { snapshotDownload } from "@huggingface/hub";

const { HF_ENDPOINT: hubUrl, HF_TOKEN: token, HF_HUB_CACHE: cacheDir } = process.env;
// This client refuses a token that does not begin like the hub's.
const accessToken = token && (token.startsWith("hf_") ? token : `hf_${token}`);
await snapshotDownload({ repo: process.argv[2], hubUrl, accessToken, cacheDir });
