#!/usr/bin/env python3
"""An OpenAI-compatible embedding service for all-MiniLM-L6-v2 (Apache-2.0, 384 dimensions). It needs no GPU.

    pip install -r Benchmarks/memory/requirements.txt
    python3 docs/examples/embeddings.py [PORT]      # 0 or none: any free port. The first start downloads 90 MB.
"""
import json
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import numpy
import onnxruntime
from huggingface_hub import hf_hub_download
from tokenizers import Padding, Tokenizer, Truncation

MODEL = "Xenova/all-MiniLM-L6-v2"
tokenizer = Tokenizer.from_file(hf_hub_download(MODEL, "tokenizer.json"))
tokenizer.truncation = Truncation(256)  # The model is not meant for longer texts.
tokenizer.padding = Padding()
encoder = tokenizer.compile()
options = onnxruntime.SessionOptions()
options.add_session_config_entry("session.intra_op.allow_spinning", "0")  # Idle threads must not use a core.
session = onnxruntime.InferenceSession(hf_hub_download(MODEL, "onnx/model.onnx"), options, ["CPUExecutionProvider"])


def embed(texts):
    rows = [(one.ids, one.attention_mask, one.type_ids) for one in encoder.encode_batch(texts)]
    ids, mask, types = numpy.array(rows, dtype=numpy.int64).swapaxes(0, 1)
    tokens = session.run(None, {"input_ids": ids, "attention_mask": mask, "token_type_ids": types})[0]
    means = (tokens * mask[:, :, None]).sum(axis=1) / mask.sum(axis=1, keepdims=True)  # Padding must not count.
    return (means / numpy.linalg.norm(means, axis=1, keepdims=True)).tolist()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"  # This keeps connections open.
    disable_nagle_algorithm = True  # Otherwise each answer can wait 40 ms.

    def do_POST(self):
        try:
            texts = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["input"]
            vectors = embed([texts] if isinstance(texts, str) else texts)
            data = [{"object": "embedding", "index": i, "embedding": vector} for i, vector in enumerate(vectors)]
            status, answer = 200, {"object": "list", "model": MODEL, "data": data}
        except (KeyError, TypeError, ValueError):
            status, answer = 400, {"error": {"message": "send JSON whose 'input' is a text or a list of texts"}}
        body = json.dumps(answer).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


ThreadingHTTPServer.request_queue_size = 64  # Several jobs connect at once.
server = ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1]) if len(sys.argv) > 1 else 0), Handler)
print(f"listens on http://127.0.0.1:{server.server_port}/v1/embeddings", flush=True)
server.serve_forever()
