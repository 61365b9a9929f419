package rerank

import (
	"io"
	"strings"
)

// llama.cpp applies a classification head if the pooling type says so, and returns its outputs as the embedding. Ollama normalizes that, so
// one output would always become 1 or -1. A scoring copy therefore has two: Qwen3's head has them anyway, and BERT's gets a second one
// that is always 1.

// Copy is the scoring copy of a model's file. It reads that file whenever it is written.
type Copy struct {
	Scorer       *Scorer
	Architecture string
	Size         int64 // bytes

	file *file
}

// NewCopy prepares the scoring copy of a GGUF file. Its error is Unsupported.
func NewCopy(from io.ReaderAt, size int64) (*Copy, error) {
	f, err := readFile(from, size)
	if err != nil {
		return nil, unsupported("its file is damaged, because %v", err)
	}

	c := &Copy{file: f, Architecture: f.Get("general.architecture").Text()}
	switch c.Architecture {
	case "bert":
		c.Scorer, err = f.rewriteBERT()
	case "qwen3":
		c.Scorer, err = f.checkQwen3()
	default:
		err = NoReranker
	}
	if err != nil {
		return nil, err
	}

	const minWindow = 64
	trained, _ := f.Get(c.Architecture + ".context_length").Number()
	if trained < minWindow {
		return nil, unsupported("its file has a context length of %d tokens", trained)
	}
	c.Scorer.Window = int(min(trained, maxWindow))

	f.set(c.Architecture+".pooling_type", uint32(rankPooling))
	f.set(c.Architecture+".embedding_length_out", uint32(2))
	f.set(c.Architecture+".classifier.output_labels", []string{"yes", "no"})
	_, c.Size = f.Header()
	return c, nil
}

// Write writes the file of the copy, which has the same bytes each time.
func (c *Copy) Write(to io.Writer) error { return c.file.Write(to) }

// checkQwen3 returns the Scorer of a Qwen3-Reranker, whose tensors need no change.
func (f *file) checkQwen3() (*Scorer, error) {
	if err := f.checkHead(2); err != nil {
		return nil, err
	}
	if labels := f.Get("qwen3.classifier.output_labels").Texts(); len(labels) > 0 && labels[0] != "yes" {
		return nil, unsupported(`its first label is %.40q instead of "yes"`, labels[0])
	}

	template := f.Get("tokenizer.chat_template.rerank").Text()
	const maxTemplate = 4 << 10
	if !strings.Contains(template, "{query}") || !strings.Contains(template, "{document}") || len(template) > maxTemplate {
		return nil, unsupported("its file lacks the prompt tokenizer.chat_template.rerank")
	}
	return &Scorer{Template: template}, nil
}

// checkHead returns an error unless the file has a classification head with so many outputs.
func (f *file) checkHead(outputs int64) error {
	head := f.tensor("cls.output.weight")
	if head == nil {
		return unsupported("its file lacks the classification head, cls.output.weight")
	}
	if _, rows := head.dimensions(); rows != outputs {
		return unsupported("its classification head has %d outputs instead of %d", rows, outputs)
	}
	return nil
}

// rewriteBERT changes a BERT or XLM-RoBERTa cross-encoder, and returns its Scorer.
func (f *file) rewriteBERT() (*Scorer, error) {
	if err := f.checkHead(1); err != nil {
		return nil, err
	}
	if f.tensor("cls.weight") == nil {
		return nil, unsupported("its file lacks the pooler, cls.weight, without which all scores are near 0.5")
	}
	if err := f.addConstantOutput(); err != nil {
		return nil, err
	}

	tokens := f.Get("tokenizer.ggml.tokens").Texts()
	switch tokenizer := f.Get("tokenizer.ggml.model").Text(); tokenizer {
	case "t5":
		return f.rewriteXLMRoberta(tokens)
	case "bert":
		return f.restoreTokenTypes(tokens)
	default:
		return nil, unsupported("its tokenizer %.40q is neither WordPiece nor XLM-RoBERTa's", tokenizer)
	}
}

// readable returns a tensor whose numbers can be read.
func (f *file) readable(name string) (*tensor, error) {
	t := f.tensor(name)
	if t == nil {
		return nil, unsupported("its file lacks the tensor %s", name)
	}
	if t.leastSize() == 0 {
		return nil, unsupported("its tensor %s is neither F32, F16, BF16 nor Q8_0, so it needs a file with less quantization", name)
	}
	return t, nil
}

// addConstantOutput gives the head a second output, whose weights are 0 and whose bias is 1.
func (f *file) addConstantOutput() error {
	weight, err := f.readable("cls.output.weight")
	if err != nil {
		return err
	}
	bias, err := f.readable("cls.output.bias")
	if err != nil {
		return err
	}

	columns, _ := weight.dimensions()
	weight.replace(columns, 2, func(old *tensor, index int64) ([]float32, error) {
		if index == 1 {
			return make([]float32, columns), nil
		}
		return old.row(0)
	})
	bias.replace(2, 1, func(old *tensor, _ int64) ([]float32, error) {
		row, err := old.row(0)
		if err != nil {
			return nil, err
		}
		return []float32{row[0], 1}, nil
	})
	return nil
}

// rewriteXLMRoberta returns the Scorer for the input <s> query </s></s> document </s>. llama.cpp adds the first and the last token.
func (f *file) rewriteXLMRoberta(tokens []string) (*Scorer, error) {
	end, exists := f.Get("tokenizer.ggml.eos_token_id").Number()
	if !exists || int(end) >= len(tokens) || tokens[end] != "</s>" {
		return nil, unsupported("its end token is not </s>")
	}

	f.set("tokenizer.ggml.add_bos_token", true)
	f.set("tokenizer.ggml.add_eos_token", true)
	return &Scorer{IsBERT: true, Template: "{query}</s></s>{document}"}, nil
}
