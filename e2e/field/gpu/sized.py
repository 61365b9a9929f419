"""Puts a dense model of any size into an Ollama's folder, for the scripted runner.  sized.py FOLDER NAME KIND BYTES TOKEN_BYTES

KIND is chat or embedding. BYTES is the size of the weights, and TOKEN_BYTES is what one token takes in the KV cache.
The digest of the weights is the name in hexadecimal, so that Ollama, which breaks ties by digest, evicts in the order of the names."""

import json
import math
import runpy
import sys
from pathlib import Path

sys.dont_write_bytecode = True
from shapes import SHAPES, Model, Sizes, dense  # noqa: E402

HEAD = 128
HEAD_BYTES = 2 * 2 * HEAD  # a key and a value, in 16 bits
USUAL_LAYERS = 28
TEMPLATE = "{{ range .Messages }}<{{ .Role }}>{{ .Content }}{{ end }}<assistant>"

folder, name, kind = sys.argv[1:4]
weights, token_bytes = map(int, sys.argv[4:])


def excess(s: Sizes) -> int:
    """Returns by how many bytes a shape misses the size of the weights."""
    return abs(sum(math.prod(lengths) * block // 256 for _, (_, block), *lengths in dense("llama", s).tensors) - weights)


def sizes() -> Sizes:
    """Chooses the width with the usual proportions, and then makes up the difference in the feed-forward length."""
    kv_heads = next((n for n in (8, 4, 2) if token_bytes // (n * HEAD_BYTES) >= USUAL_LAYERS), 1)
    layers = token_bytes // (kv_heads * HEAD_BYTES)

    def shape(width: int, inner: int) -> Sizes:
        return Sizes(layers, width, inner, width // HEAD, kv_heads, HEAD)

    step = max(kv_heads * HEAD, 256)
    width = min(range(step, 8193, step), key=lambda width: excess(shape(width, width * 7 // 2)))
    return min((shape(width, inner) for inner in range(256, 8 * width, 256)), key=excess)


def rename_weights() -> None:
    path = Path(folder, "manifests/registry.ollama.ai/library", name, "latest")
    manifest = json.loads(path.read_text())
    layer = manifest["layers"][0]
    digest = name.encode().hex().ljust(64, "0")

    Path(folder, "blobs", layer["digest"].replace(":", "-")).rename(Path(folder, "blobs", "sha256-" + digest))
    layer["digest"] = "sha256:" + digest
    path.write_text(json.dumps(manifest))


SHAPES["sized"] = Model(dense("llama", sizes(), {"pooling_type": 1, "context_length": 2048} if kind == "embedding" else {}))
sys.argv[1:] = [folder, name, "sized", TEMPLATE]
runpy.run_path(str(Path(__file__).with_name("model.py")))
rename_weights()
