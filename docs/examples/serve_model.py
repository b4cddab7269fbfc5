"""A model server: it loads a model, and answers each POST with the embedding of the posted text.

The model is a name on the Hugging Face Hub, which is read through the cache that HF_ENDPOINT names, or a directory of a mounted bucket.

    HF_ENDPOINT=http://127.0.0.1:8080/v1/hf python serve_model.py sentence-transformers/all-MiniLM-L6-v2
"""

import argparse
import json
from http.server import BaseHTTPRequestHandler, HTTPServer

from transformers import AutoModel, AutoTokenizer

parser = argparse.ArgumentParser()
parser.add_argument("model")
parser.add_argument("--port", type=int, default=8000)
args = parser.parse_args()
tokenizer, model = AutoTokenizer.from_pretrained(args.model), AutoModel.from_pretrained(args.model)


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        text = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        vector = model(**tokenizer(text, return_tensors="pt", truncation=True)).last_hidden_state.mean(dim=1)[0]
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(vector.tolist()).encode())


with HTTPServer(("127.0.0.1", args.port), Handler) as server:
    print(f"serving {args.model} at http://127.0.0.1:{server.server_port}", flush=True)
    server.serve_forever()
