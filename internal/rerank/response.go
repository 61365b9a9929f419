package rerank

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"slices"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// TokensHeader has the number of tokens that a response has cost. TEI's format has no field for that, and uses this header.
const TokensHeader = "X-Compute-Tokens"

// Scores are the result for some documents.
type Scores struct {
	Model  string
	Values []float64 // from 0 to 1, in the order of the documents
	Tokens int
}

type response struct {
	ID      string   `json:"id"`
	Model   string   `json:"model"`
	Usage   usage    `json:"usage"`
	Meta    meta     `json:"meta"`
	Results []result `json:"results"`
}

type usage struct {
	PromptTokens int `json:"prompt_tokens"`
	TotalTokens  int `json:"total_tokens"`
}

// meta is the usage in Cohere's format. Some of Cohere's clients refuse a response without it.
type meta struct {
	BilledUnits billedUnits `json:"billed_units"`
	Tokens      metaTokens  `json:"tokens"`
}

type billedUnits struct {
	SearchUnits int `json:"search_units"` // the number of queries
}

type metaTokens struct {
	Input  int `json:"input_tokens"`
	Output int `json:"output_tokens"`
}

type result struct {
	Index    int     `json:"index"`
	Score    float64 `json:"relevance_score"`
	Document any     `json:"document,omitempty"`
}

type teiResult struct {
	Index int             `json:"index"`
	Score float64         `json:"score"`
	Text  json.RawMessage `json:"text,omitempty"`
}

// Response returns the body of the response, with the best document first. There must be a score for each document.
func (r *Request) Response(id string, scores Scores) []byte {
	order := make([]int, len(scores.Values))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(scores.Values[b], scores.Values[a]) })
	if r.topN > 0 {
		order = order[:min(r.topN, len(order))]
	}

	var body any
	if r.isTEI {
		body = r.teiResults(order, scores)
	} else {
		body = response{
			ID:      id,
			Model:   scores.Model,
			Usage:   usage{scores.Tokens, scores.Tokens},
			Meta:    meta{billedUnits{SearchUnits: 1}, metaTokens{Input: scores.Tokens}},
			Results: r.results(order, scores),
		}
	}

	// The scores are finite, and the texts were checked.
	text, _ := json.Marshal(body)
	return text
}

func (r *Request) results(order []int, scores Scores) []result {
	all := []result{}
	for _, i := range order {
		one := result{Index: i, Score: scores.Values[i]}
		text := json.RawMessage(r.Documents[i])

		// The clients of the route that was proposed for Ollama always expect the text, as a string.
		if r.route == dialect.OllamaRerankRoute {
			one.Document = text
		} else if r.returnsText {
			one.Document = map[string]any{"text": text}
		}
		all = append(all, one)
	}
	return all
}

func (r *Request) teiResults(order []int, scores Scores) []teiResult {
	all := []teiResult{}
	for _, i := range order {
		one := teiResult{Index: i, Score: scores.Values[i]}
		if r.rawScores {
			one.Score = logit(one.Score)
		}
		if r.returnsText {
			one.Text = json.RawMessage(r.Documents[i])
		}
		all = append(all, one)
	}
	return all
}

// ReadScores reads the response to a Part with so many documents.
func ReadScores(text []byte, documents int) (Scores, error) {
	var got response
	if err := json.Unmarshal(text, &got); err != nil {
		return Scores{}, fmt.Errorf("read the scores: %w", err)
	}
	if len(got.Results) != documents {
		return Scores{}, fmt.Errorf("%d scores for %d documents", len(got.Results), documents)
	}

	scores := Scores{Model: got.Model, Tokens: max(got.Usage.TotalTokens, 0)}
	slices.SortFunc(got.Results, func(a, b result) int { return cmp.Compare(a.Index, b.Index) })
	for i, one := range got.Results {
		if one.Index != i {
			return Scores{}, fmt.Errorf("document %d has no score", i)
		}
		scores.Values = append(scores.Values, one.Score)
	}
	return scores, nil
}

func sigmoid(x float64) float64 { return 1 / (1 + math.Exp(-x)) }

// logit undoes sigmoid. Its result is finite.
func logit(score float64) float64 {
	const margin = 1e-15
	score = min(max(score, margin), 1-margin)
	return math.Log(score / (1 - score))
}

// Info describes a reranker in the format of Text Embeddings Inference's /info.
func Info(model string) []byte {
	return fmt.Appendf(nil, `{"model_id":%s,"model_type":{"reranker":{}},"max_client_batch_size":%d,"auto_truncate":true}`,
		rawjson.Quote(model), MaxDocuments)
}
