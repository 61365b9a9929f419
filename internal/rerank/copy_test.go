package rerank

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/tinymodel"
)

func tinyFile(t testing.TB, kind tinymodel.RerankerKind, numbers string) []byte {
	t.Helper()
	path := filepath.Join(t.TempDir(), "model.gguf")
	if err := tinymodel.WriteReranker(path, tinymodel.RerankerSpec{Kind: kind, Type: numbers}); err != nil {
		t.Fatal(err)
	}
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func mustRead(t testing.TB, data []byte) *file {
	t.Helper()
	f, err := readFile(bytes.NewReader(data), int64(len(data)))
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func rewritten(t testing.TB, data []byte) (*Copy, []byte) {
	t.Helper()
	c, err := NewCopy(bytes.NewReader(data), int64(len(data)))
	if err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	if err := c.Write(&out); err != nil || int64(out.Len()) != c.Size {
		t.Fatalf("got %d bytes and %v, want %d", out.Len(), err, c.Size)
	}
	return c, out.Bytes()
}

func rowOf(t *testing.T, f *file, name string, index int) []float32 {
	t.Helper()
	row, err := f.tensor(name).row(int64(index))
	if err != nil {
		t.Fatal(err)
	}
	return row
}

// llama.cpp adds the first token type to every token.
func TestEachTokenOfACopyGetsItsOwnType(t *testing.T) {
	for _, numbers := range []string{"f32", "f16"} {
		data := tinyFile(t, tinymodel.BERT, numbers)
		_, copied := rewritten(t, data)
		before, after := mustRead(t, data), mustRead(t, copied)
		tokens := before.Get("tokenizer.ggml.tokens").Texts()
		last := len(tokens) - 1
		twin := slices.Index(after.Get("tokenizer.ggml.tokens").Texts(), wordStart+queryWord(last))
		first := slices.Index(tokens, firstToken)

		for _, tc := range []struct{ sent, meant, tokenType int }{{last, last, 1}, {twin, last, 0}, {first, first, 0}} {
			got, gotType := rowOf(t, after, "token_embd.weight", tc.sent), rowOf(t, after, "token_types.weight", 0)
			want, wantType := rowOf(t, before, "token_embd.weight", tc.meant), rowOf(t, before, "token_types.weight", tc.tokenType)
			for i := range want {
				if math.Abs(float64(got[i]+gotType[i]-want[i]-wantType[i])) > 1e-5 {
					t.Fatalf("%s: got %v + %v for %+v, want %v + %v", numbers, got[i], gotType[i], tc, want[i], wantType[i])
				}
			}
		}
	}
}

// Nodes of different releases must make the same blob of a model.
func TestACopyKeepsItsDigest(t *testing.T) {
	const want = "418b3bf71b06b7b9186bb3d17b60d8d61cb6f982bd841fe60feeb8acd18ac746"
	_, copied := rewritten(t, tinyFile(t, tinymodel.BERT, "f16"))
	if got := fmt.Sprintf("%x", sha256.Sum256(copied)); got != want {
		t.Errorf("got the digest %s, want %s", got, want)
	}
}

func TestQuantizedNumbersAreRead(t *testing.T) {
	block := append([]byte{0x00, 0xb8, 0xfe, 3}, make([]byte, 30)...) // -0.5 times -2, 3 and zeros
	for kind, raw := range map[uint32][]byte{
		q8Tensor:   block,
		f16Tensor:  append([]byte{0x00, 0x3c, 0x00, 0xbe}, make([]byte, 60)...),
		bf16Tensor: append([]byte{0x80, 0x3f, 0xc0, 0xbf}, make([]byte, 60)...),
	} {
		vector := &tensor{Shape: []uint64{32}, Type: kind, Data: io.NewSectionReader(bytes.NewReader(raw), 0, int64(len(raw)))}
		row, err := vector.row(0)
		if err != nil {
			t.Fatal(err)
		}
		if got := row[:3]; !slices.Equal(got, []float32{1, -1.5, 0}) {
			t.Errorf("type %d: got %v, want 1, -1.5 and 0", kind, got)
		}
	}
}

func TestAFileThatMayGiveWrongScoresIsRefused(t *testing.T) {
	replace := func(kind tinymodel.RerankerKind, old, replacement string) []byte {
		return bytes.Replace(tinyFile(t, kind, ""), []byte(old), []byte(replacement), 1)
	}
	whole := tinyFile(t, tinymodel.XLMRoBERTa, "")

	for want, data := range map[string][]byte{
		"lacks the pooler":               tinyFile(t, tinymodel.BERTWithoutPooler, ""),
		"lacks the classification head":  tinyFile(t, tinymodel.Qwen3Headless, ""),
		"tensor cls.output.bias":         replace(tinymodel.BERT, "cls.output.bias", "cls.output.bia_"),
		"tokenizer.chat_template.rerank": replace(tinymodel.Qwen3, "{document}", "{passages}"),
		"lacks [SEP]":                    replace(tinymodel.BERT, "[SEP]", "[END]"),
		"is incomplete":                  whole[:len(whole)/2],
		"header is incomplete":           whole[:100],
		"not a GGUF file":                []byte("<html>Not found</html>"),
	} {
		_, err := NewCopy(bytes.NewReader(data), int64(len(data)))
		if _, isRefusal := errors.AsType[Unsupported](err); !isRefusal || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want a refusal with %q", err, want)
		}
	}
}

// The fuzzer changes bytes of a header, because it would never find a valid file by itself.
func FuzzACopyIsAWholeFile(f *testing.F) {
	var files [][]byte
	for kind, name := range []tinymodel.RerankerKind{tinymodel.XLMRoBERTa, tinymodel.Qwen3, tinymodel.BERT} {
		files = append(files, tinyFile(f, name, "f16"))
		f.Add(uint8(kind), uint16(0), []byte{}, uint32(0))
		f.Add(uint8(kind), uint16(60), []byte{0xff, 0xff, 0xff, 0xff}, uint32(7))
	}

	f.Fuzz(func(t *testing.T, kind uint8, at uint16, change []byte, cutOff uint32) {
		data := slices.Clone(files[int(kind)%len(files)])
		header, _ := mustRead(t, data).Header()
		copy(data[int(at)%len(header):], change)
		data = data[:len(data)-int(cutOff)%len(data)]

		c, err := NewCopy(bytes.NewReader(data), int64(len(data)))
		if err != nil {
			return
		}
		_, copied := rewritten(t, data)
		if pooling, _ := mustRead(t, copied).Get(c.Architecture + ".pooling_type").Number(); pooling != rankPooling {
			t.Errorf("got the pooling type %d, want %d", pooling, rankPooling)
		}
		c.Scorer.Pairs(&Request{Query: []byte(`"Some tea?"`)})
	})
}
