package rerank

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// MaxDocuments is the most documents of one request.
const MaxDocuments = 1000

// ErrTooManyDocuments refuses a request with more than MaxDocuments.
var ErrTooManyDocuments = fmt.Errorf("a request may have at most %d documents: send them in several requests", MaxDocuments)

// Request is a request in the format of Cohere and Jina, or in that of Text Embeddings Inference (TEI). Its texts are JSON strings in the
// memory of the body.
type Request struct {
	Model       string
	Query       rawjson.Value
	Instruction rawjson.Value // nil for the usual one; only Qwen3 reads it
	Documents   []rawjson.Value
	KeepAlive   rawjson.Value // nil if the request has none

	route       string
	topN        int // 0 for all
	returnsText bool
	isTEI       bool
	rawScores   bool
}

// Read reads a request's body, and ignores unknown fields. Its errors are for the client.
func Read(route string, text []byte) (*Request, error) {
	body, _, err := rawjson.First(text)
	if err != nil || !body.IsObject() {
		return nil, errors.New("the request must be a JSON object with a model, a query and documents")
	}

	// The members are collected in one pass, because each search would read all documents again.
	members := map[string]rawjson.Value{}
	for key, value := range body.Members {
		members[key.Name()] = value
	}
	given := func(name string) rawjson.Value {
		if value := members[name]; !value.IsNull() {
			return value
		}
		return nil
	}

	r := &Request{route: route, Query: given("query"), Instruction: given("instruction"), KeepAlive: given("keep_alive")}
	if !r.Query.IsString() || strings.TrimSpace(r.Query.Inside().String()) == "" {
		return nil, errors.New("query must be a string that is not empty")
	}
	if r.Instruction != nil && !r.Instruction.IsString() {
		return nil, errors.New("instruction must be a string")
	}

	documents := given("documents")
	flag := "return_documents"
	if documents == nil && given("texts") != nil {
		r.isTEI = true
		documents = given("texts")
		flag = "return_text"
	}
	if model := given("model"); model != nil && json.Unmarshal(model, &r.Model) != nil {
		return nil, errors.New("model must be a string")
	}
	return r, cmp.Or(
		r.readDocuments(documents),
		r.readTopN(given("top_n")),
		readFlag(flag, given(flag), &r.returnsText),
		readFlag("raw_scores", given("raw_scores"), &r.rawScores),
	)
}

func (r *Request) readDocuments(list rawjson.Value) error {
	if !list.IsArray() {
		return errors.New(`documents must be a list of strings, or of objects such as {"text": "…"}`)
	}

	for document := range list.Elements {
		if len(r.Documents) == MaxDocuments {
			return ErrTooManyDocuments
		}
		if document.IsObject() {
			document = document.Get("text")
		}
		if !document.IsString() {
			return fmt.Errorf(`document %d must be a string, or an object such as {"text": "…"}`, len(r.Documents))
		}
		r.Documents = append(r.Documents, document)
	}
	return nil
}

func (r *Request) readTopN(value rawjson.Value) error {
	if value == nil {
		return nil
	}

	n, err := strconv.ParseFloat(unquoted(value), 64)
	if err != nil || n < 0 || n != math.Trunc(n) {
		return errors.New("top_n must be a whole number that is not negative")
	}
	r.topN = int(min(n, MaxDocuments))
	return nil
}

func readFlag(name string, value rawjson.Value, into *bool) (err error) {
	if value == nil {
		return nil
	}

	if *into, err = strconv.ParseBool(unquoted(value)); err != nil {
		return errors.New(name + " must be true or false")
	}
	return nil
}

// unquoted returns the text of a number or a boolean, also if it is written as a string. Servers in Python convert such strings, so
// their clients send them, as RAGFlow does. It returns "" for a value that is too long to be either.
func unquoted(value rawjson.Value) string {
	const maxBytes = 32
	if len(value) > maxBytes {
		return ""
	}
	return strings.Trim(string(value), `"`)
}

// Part returns the body of a request for the scores of the documents in the range [from, to). ReadScores reads its response.
func (r *Request) Part(from, to int) []byte {
	list := rawjson.Pieces{[]byte("[")}
	for i, document := range r.Documents[from:to] {
		if i > 0 {
			list = append(list, []byte(","))
		}
		list = append(list, document)
	}

	fields := []rawjson.Field{
		{Name: "model", Value: rawjson.Pieces{rawjson.Quote(r.Model)}},
		{Name: "query", Value: rawjson.Pieces{r.Query}},
		{Name: "documents", Value: append(list, []byte("]"))},
	}
	if r.Instruction != nil {
		fields = append(fields, rawjson.Field{Name: "instruction", Value: rawjson.Pieces{r.Instruction}})
	}
	if r.KeepAlive != nil {
		fields = append(fields, rawjson.Field{Name: "keep_alive", Value: rawjson.Pieces{r.KeepAlive}})
	}
	return rawjson.With([]byte("{}"), fields...).Bytes()
}
