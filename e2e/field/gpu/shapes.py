"""The shapes of the hollow models: the metadata and the tensors of their GGUF files."""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Self

# ggml's number for each type, and the bytes of 256 weights.
F32, F16, BF16, Q8_0, Q4_K, Q6_K, MXFP4 = (0, 1024), (1, 512), (30, 512), (8, 272), (12, 144), (14, 210), (39, 136)

SMALL_VOCABULARY = 32768

Tensor = tuple  # a name, a type, and the length of each dimension


@dataclass
class File:
    architecture: str
    metadata: dict  # without the architecture in front of the keys
    tensors: list[Tensor]
    vocabulary: int = 0  # a projector has no tokenizer
    tokenizer: dict = field(default_factory=dict)  # replaces or adds keys of the usual tokenizer

    def with_small_vocabulary(self) -> Self:
        tensors = [tuple(SMALL_VOCABULARY if part == self.vocabulary else part for part in tensor) for tensor in self.tensors]
        return replace(self, tensors=tensors, vocabulary=min(self.vocabulary, SMALL_VOCABULARY))


@dataclass
class Model:
    weights: File
    draft: File | None = None
    projector: File | None = None
    options: dict = field(default_factory=dict)


@dataclass
class Sizes:
    layers: int
    width: int
    inner: int  # the feed-forward length
    heads: int
    kv_heads: int
    head: int  # the length of a head
    vocabulary: int = SMALL_VOCABULARY

    def metadata(self) -> dict:
        return {
            "block_count": self.layers,
            "context_length": 131072,
            "embedding_length": self.width,
            "feed_forward_length": self.inner,
            "attention.head_count": self.heads,
            "attention.head_count_kv": self.kv_heads,
            "attention.key_length": self.head,
            "attention.value_length": self.head,
            "attention.layer_norm_rms_epsilon": 1e-5,
        }

    def ends(self) -> list[Tensor]:
        return [
            ("output.weight", Q6_K, self.width, self.vocabulary),
            ("output_norm.weight", F32, self.width),
            ("token_embd.weight", Q4_K, self.width, self.vocabulary),
        ]

    def tied_ends(self, kind: tuple = Q6_K) -> list[Tensor]:
        """The input embeddings are the output layer too, so llama.cpp keeps them both in RAM and on the GPU."""
        return [("output_norm.weight", F32, self.width), ("token_embd.weight", kind, self.width, self.vocabulary)]

    def attention(self, small: tuple = Q4_K, large: tuple = Q6_K) -> list[Tensor]:
        return [
            ("attn_norm.weight", F32, self.width),
            ("attn_q.weight", small, self.width, self.heads * self.head),
            ("attn_k.weight", small, self.width, self.kv_heads * self.head),
            ("attn_v.weight", large, self.width, self.kv_heads * self.head),
            ("attn_output.weight", small, self.heads * self.head, self.width),
        ]

    def feed_forward(self, small: tuple = Q4_K, down: tuple = Q6_K) -> list[Tensor]:
        return [
            ("ffn_gate.weight", small, self.width, self.inner),
            ("ffn_up.weight", small, self.width, self.inner),
            ("ffn_down.weight", down, self.inner, self.width),
        ]


def norms(length: int, *names: str) -> list[Tensor]:
    return [(name + ".weight", F32, length) for name in names]


def blocks(count: int, layer: Callable[[int], list[Tensor]]) -> list[Tensor]:
    return [(f"blk.{i}.{name}", *rest) for i in range(count) for name, *rest in layer(i)]


def mixed(layer: int) -> tuple:
    """Q4_K_M keeps some tensors at a higher precision in half of the layers."""
    return Q6_K if layer % 2 else Q4_K


def dense(architecture: str, s: Sizes, more: dict | None = None, *, is_tied: bool = False) -> File:
    layer = s.attention() + norms(s.width, "ffn_norm") + s.feed_forward()
    if architecture != "llama":
        layer += norms(s.head, "attn_q_norm", "attn_k_norm")
    if architecture == "gemma3":
        layer += norms(s.width, "post_attention_norm", "post_ffw_norm")
    ends = s.tied_ends() if is_tied else s.ends()
    return File(architecture, s.metadata() | (more or {}), ends + blocks(s.layers, lambda _: layer), s.vocabulary)


def qwen3_moe(s: Sizes, experts: int, used: int) -> File:
    layer = s.attention() + norms(s.width, "ffn_norm") + norms(s.head, "attn_q_norm", "attn_k_norm")
    layer += [(name.replace(".", "_exps."), *rest, experts) for name, *rest in s.feed_forward()]
    layer += [("ffn_gate_inp.weight", F32, s.width, experts)]
    more = {"expert_count": experts, "expert_used_count": used, "expert_feed_forward_length": s.inner}
    return File("qwen3moe", s.metadata() | more, s.ends() + blocks(s.layers, lambda _: layer), s.vocabulary)


def gpt_oss(s: Sizes, experts: int, used: int, window: int) -> File:
    matrices = s.attention(Q8_0, Q8_0)[1:] + [("ffn_gate_inp.weight", F32, s.width, experts)]
    matrices += [(name.replace(".", "_exps."), *rest, experts) for name, *rest in s.feed_forward(MXFP4, MXFP4)]
    biases = [(name.replace(".weight", ".bias"), F32, *outputs) for name, _, _, *outputs in matrices]
    layer = matrices + biases + norms(s.width, "attn_norm", "post_attention_norm") + norms(s.heads, "attn_sinks")

    ends = [*s.tied_ends(Q8_0), ("output.weight", Q8_0, s.width, s.vocabulary)]
    more = {"expert_count": experts, "expert_used_count": used, "expert_feed_forward_length": s.inner, "attention.sliding_window": window}
    return File("gpt-oss", s.metadata() | more, ends + blocks(s.layers, lambda _: layer), s.vocabulary)


def gemma4_metadata(s: Sizes, slides: list[bool], full_kv_heads: int, window: int) -> dict:
    """The sizes are those of a sliding layer. A full layer's heads are twice as long."""
    kv_heads = [s.kv_heads if is_sliding else full_kv_heads for is_sliding in slides]
    metadata = s.metadata() | {
        "context_length": 262144,
        "embedding_length_per_layer_input": 0,
        "attention.head_count_kv": s.kv_heads if s.kv_heads == full_kv_heads else kv_heads,
        "attention.shared_kv_layers": 0,
        "attention.sliding_window": window,
        "attention.sliding_window_pattern": slides,
    }
    for key in "attention.key_length", "attention.value_length", "rope.dimension_count":
        metadata |= {key: 2 * s.head, key + "_swa": s.head}
    return metadata


def gemma4_layer(s: Sizes, small: tuple, large: tuple, without: tuple[str, ...]) -> list[Tensor]:
    layer = s.attention(small, large) + s.feed_forward(small, large) + norms(s.head, "attn_q_norm", "attn_k_norm")
    layer += norms(s.width, "post_attention_norm", "ffn_norm", "post_ffw_norm") + norms(1, "layer_output_scale")
    return [tensor for tensor in layer if not tensor[0].startswith(without)]


def gemma4(s: Sizes, full_kv_heads: int) -> Model:
    """Every sixth layer has full attention, and uses its keys as values. The draft has no KV cache, and reads the model's."""
    slides = [i % 6 != 5 for i in range(s.layers)]
    full = replace(s, kv_heads=full_kv_heads, head=2 * s.head)
    tensors = s.tied_ends() + norms(s.head, "rope_freqs")
    tensors += blocks(
        s.layers, lambda i: gemma4_layer(s, Q4_K, mixed(i), ()) if slides[i] else gemma4_layer(full, Q4_K, mixed(i), ("attn_v",))
    )
    weights = File("gemma4", gemma4_metadata(s, slides, full_kv_heads, 1024), tensors, s.vocabulary)
    return Model(weights, draft=gemma4_draft(s, full_kv_heads), options={"draft_num_predict": 3})


def gemma4_draft(target: Sizes, full_kv_heads: int) -> File:
    s = replace(target, layers=4, width=1024, inner=8192)
    slides = [True, True, True, False]
    full = replace(s, head=2 * s.head)
    tensors = s.tied_ends(Q8_0) + norms(s.head, "rope_freqs")
    tensors += [
        ("nextn.pre_projection.weight", Q8_0, 2 * target.width, s.width),
        ("nextn.post_projection.weight", Q8_0, s.width, target.width),
    ]
    tensors += blocks(s.layers, lambda i: gemma4_layer(s if slides[i] else full, Q8_0, Q8_0, ("attn_k", "attn_v")))
    more = {"embedding_length_out": target.width, "nextn_predict_layers": s.layers, "attention.shared_kv_layers": s.layers}
    return File("gemma4-assistant", gemma4_metadata(s, slides, full_kv_heads, 1024) | more, tensors, s.vocabulary)


def gemma4_edge(s: Sizes, shared: int, per_layer: int) -> File:
    """The last layers read the KV cache of earlier ones, and each layer has embeddings of its own, which stay in RAM."""
    slides = [i % 6 != 5 for i in range(s.layers)]
    full = replace(s, head=2 * s.head)
    gate = [("inp_gate.weight", Q4_K, s.width, per_layer), ("proj.weight", Q4_K, per_layer, s.width), *norms(s.width, "post_norm")]
    tensors = s.tied_ends() + norms(s.head, "rope_freqs") + norms(per_layer, "per_layer_proj_norm")
    tensors += [
        ("per_layer_token_embd.weight", BF16, per_layer * s.layers, s.vocabulary),
        ("per_layer_model_proj.weight", BF16, s.width, per_layer * s.layers),
    ]
    tensors += blocks(s.layers, lambda i: gemma4_layer(s if slides[i] else full, Q4_K, mixed(i), ()) + gate)
    more = {"context_length": 131072, "attention.shared_kv_layers": shared, "embedding_length_per_layer_input": per_layer}
    return File("gemma4", gemma4_metadata(s, slides, s.kv_heads, 512) | more, tensors, s.vocabulary)


def qwen35(s: Sizes, state: int, groups: int, rank: int) -> File:
    """Three of four layers are recurrent. The last layer is for multi-token prediction, and has attention."""
    inner = state * rank
    channels = inner + 2 * groups * state
    recurrent = [
        ("attn_norm.weight", F32, s.width),
        ("attn_qkv.weight", Q4_K, s.width, channels),
        ("attn_gate.weight", Q4_K, s.width, inner),
        ("ssm_conv1d.weight", F32, 4, channels),
        ("ssm_dt.bias", F32, rank),
        ("ssm_a", F32, rank),
        ("ssm_beta.weight", Q4_K, s.width, rank),
        ("ssm_alpha.weight", Q4_K, s.width, rank),
        ("ssm_norm.weight", F32, state),
        ("ssm_out.weight", Q4_K, inner, s.width),
    ]
    attention = s.attention() + norms(s.head, "attn_q_norm", "attn_k_norm")
    attention[1] = ("attn_q.weight", Q4_K, s.width, 2 * s.heads * s.head)  # it includes a gate
    predictor = [
        ("nextn.eh_proj.weight", Q4_K, 2 * s.width, s.width),
        *norms(s.width, "nextn.enorm", "nextn.hnorm", "nextn.shared_head_norm"),
    ]

    def layer(i: int) -> list[Tensor]:
        rest = norms(s.width, "post_attention_norm") + s.feed_forward(down=mixed(i))
        if i == s.layers - 1:
            return attention + predictor + rest
        return (attention if i % 4 == 3 else recurrent) + rest

    more = {
        "context_length": 262144,
        "full_attention_interval": 4,
        "nextn_predict_layers": 1,
        "rope.dimension_count": 64,
        "rope.dimension_sections": [11, 11, 10, 0],
        "ssm.conv_kernel": 4,
        "ssm.state_size": state,
        "ssm.group_count": groups,
        "ssm.time_step_rank": rank,
        "ssm.inner_size": inner,
    }
    return File("qwen35", s.metadata() | more, s.ends() + blocks(s.layers, layer), s.vocabulary)


def qwen3_vl(s: Sizes) -> Model:
    layers, width, inner, patch, side, deepstack = 27, 1152, 4304, 16, 768, (8, 16, 24)
    merged = 4 * width

    def linear(name: str, inputs: int, outputs: int) -> list[Tensor]:
        return [(name + ".weight", F16, inputs, outputs), (name + ".bias", F32, outputs)]

    def norm(name: str, length: int) -> list[Tensor]:
        return [(name + ".weight", F32, length), (name + ".bias", F32, length)]

    tensors = [(name, F16, patch, patch, 3, width) for name in ("v.patch_embd.weight", "v.patch_embd.weight.1")]
    tensors += [("v.patch_embd.bias", F32, width), ("v.position_embd.weight", F32, width, (side // patch) ** 2)]
    tensors += norm("v.post_ln", width) + linear("mm.0", merged, merged) + linear("mm.2", merged, s.width)
    for block in (f"v.blk.{i}." for i in range(layers)):
        tensors += norm(block + "ln1", width) + linear(block + "attn_qkv", width, 3 * width) + linear(block + "attn_out", width, width)
        tensors += norm(block + "ln2", width) + linear(block + "ffn_up", width, inner) + linear(block + "ffn_down", inner, width)
    for block in (f"v.deepstack.{i}." for i in deepstack):
        tensors += norm(block + "norm", merged) + linear(block + "fc1", merged, merged) + linear(block + "fc2", merged, s.width)

    metadata = {
        "has_vision_encoder": True,
        "projector_type": "qwen3vl_merger",
        "use_gelu": True,
        "vision.block_count": layers,
        "vision.embedding_length": width,
        "vision.feed_forward_length": inner,
        "vision.projection_dim": s.width,
        "vision.attention.head_count": 16,
        "vision.attention.layer_norm_epsilon": 1e-6,
        "vision.image_size": side,
        "vision.patch_size": patch,
        "vision.spatial_merge_size": 2,
        "vision.image_mean": [0.5] * 3,
        "vision.image_std": [0.5] * 3,
        "vision.is_deepstack_layers": [i in deepstack for i in range(layers)],
    }
    more = {"context_length": 262144, "n_deepstack_layers": len(deepstack), "rope.dimension_sections": [24, 20, 20, 0]}
    return Model(dense("qwen3vl", s, more), projector=File("clip", metadata, tensors))


def xlm_roberta_reranker(s: Sizes, context: int) -> File:
    """A cross-encoder in Q8_0. Like the published files, it has no pooling type."""

    def linear(name: str, inputs: int, outputs: int) -> list[Tensor]:
        return [(name + ".weight", Q8_0, inputs, outputs), (name + ".bias", F32, outputs)]

    def norm(name: str) -> list[Tensor]:
        return [(name + ".weight", F32, s.width), (name + ".bias", F32, s.width)]

    layer = [tensor for name in ("q", "k", "v", "output") for tensor in linear("attn_" + name, s.width, s.width)]
    layer += norm("attn_output_norm") + linear("ffn_up", s.width, s.inner) + linear("ffn_down", s.inner, s.width)
    layer += norm("layer_output_norm")

    tensors = [("token_embd.weight", Q8_0, s.width, s.vocabulary), ("token_types.weight", F32, s.width)]
    tensors += [("position_embd.weight", F32, s.width, context), *norm("token_embd_norm"), *linear("cls", s.width, s.width)]
    tensors += [("cls.output.weight", F32, s.width), ("cls.output.bias", F32, 1)]

    metadata = {
        "block_count": s.layers,
        "context_length": context,
        "embedding_length": s.width,
        "feed_forward_length": s.inner,
        "attention.head_count": s.heads,
        "attention.layer_norm_epsilon": 1e-5,
        "attention.causal": False,
    }
    return File("bert", metadata, tensors + blocks(s.layers, lambda _: layer), s.vocabulary, {"model": "t5", "token_type_count": 1})


SHAPES = {
    "small": Model(dense("llama", Sizes(8, 512, 2048, 4, 2, 128))),
    "embedding": Model(dense("llama", Sizes(12, 1024, 4096, 8, 8, 128), {"pooling_type": 1, "context_length": 2048})),
    "1.5b": Model(dense("llama", Sizes(28, 1536, 8960, 12, 2, 128))),
    "8b": Model(dense("llama", Sizes(32, 4096, 14336, 32, 8, 128))),
    "14b": Model(dense("qwen3", Sizes(40, 5120, 17408, 40, 8, 128))),
    "moe": Model(qwen3_moe(Sizes(48, 2048, 768, 32, 4, 128), experts=128, used=8)),
    "sliding": Model(dense("gemma3", Sizes(48, 3840, 15360, 16, 8, 256), {"attention.sliding_window": 1024})),
    # These two stand for an architecture that a node misreads. llama.cpp ignores the added keys for Llama, and runs the 8B.
    "estimate-x20": Model(
        dense("llama", Sizes(32, 4096, 14336, 32, 8, 128), {"attention.key_length_mla": 128, "attention.kv_lora_rank": 20 * 2048})
    ),
    "estimate-x0.05": Model(
        dense("llama", Sizes(32, 4096, 14336, 32, 8, 128), {"attention.key_length_mla": 128, "attention.kv_lora_rank": 2048 // 20})
    ),
    # The shapes below have their real vocabularies. The types of their tensors only approximate Ollama's files,
    # and the Gemmas lack their encoders for pictures and audio.
    #
    # Gemma3_12B in gemma/gm/nn/_gemma.py of google-deepmind/gemma. Its 48 layers and the 64 further tokens are not confirmed.
    "gemma3-12b": Model(dense("gemma3", Sizes(48, 3840, 15360, 16, 8, 256, 262208), {"attention.sliding_window": 1024}, is_tied=True)),
    # oarriaga/paz#439 has the KV heads and their lengths, and the 48 layers give the 667 tensors in ikawrakow/ik_llama.cpp#1921.
    # The width, the heads and the draft are from the header in the model card of sjakek/gemma4-12b-mtp-assistant.
    # The model's feed-forward length is not confirmed. It is four times the width, as in the 31B and the E4B.
    "gemma4-12b": gemma4(Sizes(48, 3840, 15360, 16, 8, 256, 262144), full_kv_heads=1),
    # Gemma4_31B in gemma/gm/nn/gemma4/_gemma4.py of google-deepmind/gemma, and the log in ggml-org/llama.cpp#21760.
    # The draft's sizes are not confirmed. They are those of the 12B's draft, with this model's heads.
    "gemma4-31b": gemma4(Sizes(60, 5376, 21504, 32, 16, 256, 262144), full_kv_heads=4),
    # Gemma4_E4B in the same file, and AmesianX/TurboQuant#10. It has no draft here.
    "gemma4-e4b": Model(gemma4_edge(Sizes(42, 2560, 10240, 8, 2, 256, 262144), shared=18, per_layer=256)),
    # The log in ikawrakow/ik_llama.cpp#822.
    "gpt-oss-20b": Model(gpt_oss(Sizes(24, 2880, 2880, 64, 8, 64, 201088), experts=32, used=4, window=128)),
    # The logs of Qwen3.6 27B in ggml-org/llama.cpp#23577 and ikawrakow/ik_llama.cpp#1790. The feed-forward length and the size
    # of the vocabulary are not confirmed.
    "qwen35-27b-mtp": Model(
        qwen35(Sizes(65, 5120, 17408, 24, 4, 256, 248320), state=128, groups=16, rank=48), options={"draft_num_predict": 3}
    ),
    # The log in ggml-org/llama.cpp#17542. The projector has the 352 tensors and their lengths from ggml-org/llama.cpp#20899,
    # which describes that of the 30B. Which of its layers have DeepStack is not confirmed, and does not change its size.
    "qwen3-vl-8b": qwen3_vl(Sizes(36, 4096, 12288, 32, 8, 128, 151936)),
    # XLM-RoBERTa large, with a trained context length of 8,192 tokens.
    "bge-reranker-v2-m3": Model(xlm_roberta_reranker(Sizes(24, 1024, 4096, 16, 16, 64, 250002), context=8192)),
}
