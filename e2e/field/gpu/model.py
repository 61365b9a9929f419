"""Puts a model for the simulated GPU into an Ollama's folder.  model.py FOLDER NAME SHAPE [TEMPLATE]

Its weights are a hole in the file, but it has every tensor and a tokenizer, so llama.cpp loads it. " the" is one token.
A model with a chat template is for the scripted runner, which ends its responses by itself."""

import hashlib
import json
import math
import os
import struct
import sys

SHAPES = {  # architecture, layers, width, feed-forward length, heads, KV heads, length of a head, further metadata
    "small": ("llama", 8, 512, 2048, 4, 2, 128, {}),
    "embedding": ("llama", 12, 1024, 4096, 8, 8, 128, {"pooling_type": 1, "context_length": 2048}),
    "1.5b": ("llama", 28, 1536, 8960, 12, 2, 128, {}),
    "8b": ("llama", 32, 4096, 14336, 32, 8, 128, {}),
    "14b": ("qwen3", 40, 5120, 17408, 40, 8, 128, {}),
    "sliding": ("gemma3", 48, 3840, 15360, 16, 8, 256, {"attention.sliding_window": 1024}),
}
F32, Q4_K, Q6_K = (0, 1024), (12, 144), (14, 210)  # ggml's number for the type, and the bytes of 256 weights
VOCABULARY = 32768
folder, name, shape = sys.argv[1:4]
arch, layers, width, inner, heads, kv_heads, head, more = SHAPES[shape]

# All logits are equal, so the sampler takes the first tokens. Those are words, and a response ends only at its limit.
# Without the model's repeat_penalty, it would be one repeated word, which a node takes for the output of a broken GPU.
last = (
    [(f"<0x{b:02X}>", 6) for b in range(256)]
    + [(piece, 1) for piece in ("▁", "▁t", "▁th", "▁the")]
    + [("<unk>", 2), ("<s>", 3), ("</s>", 3)]
)
tokens, kinds = map(list, zip(*[(f"▁w{i}", 1) for i in range(VOCABULARY - len(last))], *last, strict=True))
own = {
    "block_count": layers,
    "context_length": 131072,
    "embedding_length": width,
    "feed_forward_length": inner,
    "attention.head_count": heads,
    "attention.head_count_kv": kv_heads,
    "attention.key_length": head,
    "attention.value_length": head,
    "attention.layer_norm_rms_epsilon": 1e-5,
    **more,
}
tokenizer = {
    "model": "llama",
    "tokens": tokens,
    "token_type": kinds,
    "scores": [0.0] * VOCABULARY,
    "unknown_token_id": VOCABULARY - 3,
    "bos_token_id": VOCABULARY - 2,
    "eos_token_id": VOCABULARY - 1,
}
metadata = {
    "general.architecture": arch,
    "general.name": name,
    "general.file_type": 15,
    **{f"{arch}.{k}": v for k, v in own.items()},
    **{f"tokenizer.ggml.{k}": v for k, v in tokenizer.items()},
}

layer = [
    ("attn_norm", F32, width),
    ("attn_q", Q4_K, width, heads * head),
    ("attn_k", Q4_K, width, kv_heads * head),
    ("attn_v", Q6_K, width, kv_heads * head),
    ("attn_output", Q4_K, heads * head, width),
    ("ffn_norm", F32, width),
    ("ffn_gate", Q4_K, width, inner),
    ("ffn_up", Q4_K, width, inner),
    ("ffn_down", Q6_K, inner, width),
]
if arch != "llama":
    layer += [("attn_q_norm", F32, head), ("attn_k_norm", F32, head)]
if arch == "gemma3":
    layer += [("post_attention_norm", F32, width), ("post_ffw_norm", F32, width)]
tensors = [("output", Q6_K, width, VOCABULARY), ("output_norm", F32, width), ("token_embd", Q4_K, width, VOCABULARY)]
tensors += [(f"blk.{i}.{tensor}", *rest) for i in range(layers) for tensor, *rest in layer]


def bare(value: str | float) -> bytes:
    if isinstance(value, str):
        return struct.pack("<Q", len(value.encode())) + value.encode()
    return struct.pack("<f" if isinstance(value, float) else "<I", value)


def typed(value: str | float | list) -> bytes:
    if isinstance(value, list):
        return struct.pack("<IIQ", 9, {str: 8, float: 6, int: 5}[type(value[0])], len(value)) + b"".join(map(bare, value))
    return bare({str: 8, float: 6, int: 4}[type(value)]) + bare(value)


def blob(media: str, data: bytes | bytearray, hole: int = 0) -> dict[str, str | int]:
    digest = hashlib.sha256(data).hexdigest()
    with open(f"{folder}/blobs/sha256-{digest}", "wb") as f:
        f.write(data)
        f.truncate(len(data) + hole)
    return {"mediaType": "application/vnd." + media, "digest": "sha256:" + digest, "size": len(data) + hole}


header = bytearray(
    b"GGUF" + struct.pack("<IQQ", 3, len(tensors), len(metadata)) + b"".join(bare(k) + typed(v) for k, v in metadata.items())
)
weights = 0
for tensor, (number, block), *lengths in tensors:
    header += bare(tensor + ".weight") + struct.pack(f"<I{len(lengths)}QIQ", len(lengths), *lengths, number, weights)
    weights += math.prod(lengths) * block // 256
header += bytes(-len(header) % 32)

place = f"{folder}/manifests/registry.ollama.ai/library/{name}"
for path in place, folder + "/blobs":
    os.makedirs(path, exist_ok=True)
config = {"model_format": "gguf", "model_family": arch, "model_families": [arch], "file_type": "Q4_K_M"}
template = b"{{ range .Messages }}{{ .Content }}{{ end }}"
params = b'{"num_thread":1,"num_predict":8,"use_mmap":true,"repeat_penalty":1.1}'
if len(sys.argv) > 4:
    template = sys.argv[4].encode()
    params = b'{"use_mmap":true}'
parts = [
    blob("ollama.image.model", header, weights),
    blob("ollama.image.template", template),
    blob("ollama.image.params", params),
]
with open(place + "/latest", "w") as f:
    json.dump(
        {
            "schemaVersion": 2,
            "mediaType": "application/vnd.docker.distribution.manifest.v2+json",
            "config": blob("docker.container.image.v1+json", json.dumps(config).encode()),
            "layers": parts,
        },
        f,
    )
