package dialect

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// Request is what the body of a client's request says. ReadRequest makes it, and nothing changes it afterwards.
type Request struct {
	Route  string
	Length int // of the body without the text that follows its JSON

	Model       string   // as the client wrote it
	Names       []string // of all models in the body, also of those in repeated fields
	From        string   // the base model of /api/create
	Destination string   // of /api/copy

	Stream    bool
	MaxTokens int    // 0 means no limit
	NumCtx    int    // 0 means the engine's default
	Runner    uint64 // the sum of the digests of the options for which Ollama reloads the model; 0 if there are none
	Prompt    PromptSize
	KeepAlive time.Duration // with OwnKeepAlive: Forever for a pin, and negative if Ollama refuses the value
	traits    Trait

	// The remaining fields are slices of the body. See Detached.
	Object rawjson.Value    // the JSON value that the body begins with
	Parts  [5]rawjson.Value // the parts of the prompt, in the order in which the model sees them
	fields []namedValue
}

// namedValue is a field of the body, with its name in lower case.
type namedValue struct {
	name  string
	value rawjson.Value
}

// Get returns the last field with this name, or nil.
func (r *Request) Get(name string) rawjson.Value {
	for _, f := range slices.Backward(r.fields) {
		if f.name == name {
			return f.value
		}
	}
	return nil
}

// Detached returns the request without its slices of the body, so that it does not keep a replaced body in memory.
func (r Request) Detached() Request {
	r.Object = nil
	r.Parts = [5]rawjson.Value{}
	r.fields = nil
	return r
}

// Trait is something that a request's body has or lacks.
type Trait uint32

// The traits.
const (
	PromptField    Trait = 1 << iota // a prompt that is not empty
	MessagesField                    // at least one message
	InputField                       // an input that is not empty
	Tools                            // the model may call tools
	Format                           // the response follows a grammar
	StreamUsage                      // the stream is to carry token counts
	RawPrompt                        // the prompt of /api/generate is a text to complete: it is raw, or has a suffix
	OwnContext                       // num_ctx, with any value
	Variant                          // the request names a runner
	Shift                            // it has the field "shift", for which Ollama may reload the model
	Truncation                       // the client asks to truncate a prompt that is too long
	OnlyRenders                      // the client wants the rendered prompt instead of a response
	NoKeepAlive                      // the engine is to unload the model afterwards
	OwnKeepAlive                     // keep_alive, with any value
	MoreThanUnload                   // a field that could make an engine generate
	UncommonField                    // a field that some kinds of engine ignore
	Unstored                         // no engine need store the response of /v1/responses
	FollowUp                         // the request needs a response that an engine has stored
	OwnTemplate                      // the request brings a template for the prompt
	Files                            // /api/create uses blobs
	OddModel                         // "model" is repeated or oddly spelled, so engines differ in how they read it
	WrongType                        // the body is not an object, or a name is not a string: the engine responds with the error
)

// Has reports whether the body has any of the traits.
func (r *Request) Has(traits Trait) bool { return r.traits&traits != 0 }

// Without returns a copy that lacks a trait.
func (r *Request) Without(trait Trait) *Request {
	changed := *r
	changed.set(trait, false)
	return &changed
}

// set gives the request a trait, or takes it away.
func (r *Request) set(trait Trait, has bool) {
	r.traits &^= trait
	r.add(trait, has)
}

// add gives the request a trait if has is true. A later field cannot take it away.
func (r *Request) add(trait Trait, has bool) {
	if has {
		r.traits |= trait
	}
}

// The limits of a body's outermost object.
const (
	maxFields   = 1000
	usualFields = 8
	// MaxName is the length in bytes of the longest name of a field or a model.
	MaxName = 1024
)

// ErrLongName refuses a model's name of more than MaxName bytes.
var ErrLongName = fmt.Errorf("the model name is longer than %d bytes", MaxName)

// ReadRequest reads a request's body without decoding its long values. It behaves like Ollama's decoder: keys are case-insensitive,
// the last duplicate key wins, null leaves a string unchanged, and anything after the first value is ignored. Its errors are meant for
// the client, and use Ollama's wording where there is one.
func ReadRequest(route string, body []byte) (Request, error) {
	r := Request{Route: route, Length: len(body), Stream: RouteAt(route).Has(Streams)}
	object, rest, err := rawjson.First(body)
	if err != nil {
		return r, notJSON(route, body, err)
	}

	if rawjson.SkipSpace(rest, 0) < len(rest) {
		r.Length -= len(rest)
	}
	r.Object = object
	r.fields = make([]namedValue, 0, usualFields)
	r.add(WrongType, !object.IsObject())

	_, generates := FormOf(route)
	onV1 := generates && DialectOf(route) != OllamaDialect
	oldName := ""
	for key, value := range object.Members {
		if len(r.fields) == maxFields || len(key) > MaxName {
			return r, fmt.Errorf("request body has more than %d fields, or a field name is longer than %d bytes", maxFields, MaxName)
		}

		name := key.Name()
		r.fields = append(r.fields, namedValue{name, value})
		if err := r.readName(name, key, value, &oldName); err != nil {
			return r, err
		}
		r.readSetting(name, value)
		r.readPrompt(name, value)
		if onV1 {
			r.readForEngines(name, value)
		}
		r.add(MoreThanUnload, !value.IsEmpty() && !unloadFields.Has(name))
	}

	r.Model = cmp.Or(r.Model, oldName)
	return r, nil
}

// unloadFields are the fields that cannot make an engine generate.
var unloadFields = rawjson.NewNames("model keep_alive stream runner options think raw truncate shift")

// readName reads a field that names a model on the request's route. The field "name" goes into oldName, because it only counts if the
// body has no "model".
func (r *Request) readName(name string, key rawjson.Escaped, value rawjson.Value, oldName *string) error {
	copies := r.Route == CopyRoute
	modelField := "model"
	if copies {
		modelField = "source"
	}

	var to *string
	switch {
	case name == modelField:
		to = &r.Model
		r.add(OddModel, !key.Is(name) || !value.IsString() || len(r.Names) > 0)
	case name == "name" && RouteAt(r.Route).Has(OldName):
		to = oldName
	case name == "destination" && copies:
		to = &r.Destination
	case name == "from" && r.Route == CreateRoute:
		to = &r.From
	default:
		return nil
	}

	if value.IsNull() {
		return nil
	}
	if !value.IsString() {
		r.add(WrongType, true)
		return nil
	}
	if len(value.Inside()) > MaxName {
		return ErrLongName
	}

	// The name is copied, because the lists of requests and of usage keep it longer than the body lives.
	*to = value.Inside().String()
	r.Names = append(r.Names, *to)
	return nil
}

// readSetting reads a field that says how the engine is to respond.
func (r *Request) readSetting(name string, value rawjson.Value) {
	native := DialectOf(r.Route) == OllamaDialect
	switch name {
	case "stream":
		r.readStream(value)
	case "stream_options":
		r.set(StreamUsage, value.Get("include_usage").IsTrue())
	case "keep_alive":
		r.set(OwnKeepAlive, string(value) != "null")
		r.KeepAlive = readKeepAlive(value)
		r.set(NoKeepAlive, RouteAt(r.Route).Has(KeepAlive) && r.KeepAlive == 0)
	case "options":
		r.readOptions(value)
	case "raw", "suffix":
		r.add(RawPrompt, !value.IsEmpty())
	case "template":
		r.set(OwnTemplate, value.IsString() && !value.IsEmpty())
	case "shift":
		r.set(Shift, !value.IsNull())
	case "runner":
		r.set(Variant, !value.IsEmpty())
	case "truncate":
		// Only Ollama's own routes read this field.
		r.set(Truncation, native && value.IsTrue())
	case "truncation":
		r.set(Truncation, r.Route == ResponsesRoute && value.Inside().Is("auto"))
	case "_debug_render_only", "_count_only":
		r.add(OnlyRenders, value.IsTrue())
	case "max_tokens", "max_completion_tokens", "max_output_tokens":
		// Ollama's own routes ignore these fields.
		if !native {
			r.MaxTokens = TokenCount(value)
		}
	case "format", "response_format":
		r.set(Format, !value.IsNull() && string(value) != `""`)
	case "text":
		r.add(Format, value.Get("format") != nil)
	case "files", "adapters", "draft_files":
		r.add(Files, !value.IsNull())
	}
}

func (r *Request) readStream(value rawjson.Value) {
	if value.IsTrue() || value.IsFalse() {
		r.Stream = value.IsTrue()
		return
	}

	// Where Ollama decodes the field into a pointer, null restores the default. Elsewhere it changes nothing.
	streamsByDefault := RouteAt(r.Route).Has(Streams)
	isPointer := streamsByDefault || r.Route == ResponsesRoute
	if value.IsNull() && isPointer {
		r.Stream = streamsByDefault
	}
}

// readOptions reads Ollama's options: the token limit, and the options that make an engine load the model again.
func (r *Request) readOptions(options rawjson.Value) {
	for key, value := range options.Members {
		switch string(key) {
		case "num_predict":
			r.MaxTokens = TokenCount(value)
		case "num_ctx":
			// Only Ollama's own routes read this option.
			if DialectOf(r.Route) == OllamaDialect && !value.IsNull() {
				r.NumCtx = TokenCount(value)
				r.add(OwnContext, true)
			}
		default:
			if keepsRunner(key, value) {
				continue
			}

			// The digests are added up, so that the order of the options does not matter.
			r.Runner += uint64(crc32.Update(crc32.ChecksumIEEE(key), crc32.IEEETable, value))
		}
	}
}

// keepsRunner reports whether Ollama keeps a model loaded when it gets this option.
func keepsRunner(key rawjson.Escaped, value rawjson.Value) bool {
	switch string(key) {
	case "num_gpu":
		return value.IsNull() || string(value) == "-1"
	case "num_batch", "main_gpu", "use_mmap", "num_thread":
		return value.IsNull()
	}
	return true
}

// RunnerOptions returns a copy of the options that Request.Runner is a digest of, or nil if there are none.
func RunnerOptions(options rawjson.Value) rawjson.Value {
	var fields []rawjson.Field
	for key, value := range options.Members {
		if !keepsRunner(key, value) && len(value) <= MaxName {
			fields = append(fields, rawjson.Field{Name: string(key), Value: rawjson.Pieces{value}})
		}
	}

	if fields == nil {
		return nil
	}
	return rawjson.With([]byte("{}"), fields...).Bytes()
}

// maxRequested limits the numbers in a request, so that the product of two cannot overflow.
const maxRequested = 1 << 30

// TokenCount reads a number of tokens. It returns 0 for any other value.
func TokenCount(value rawjson.Value) int {
	n, _ := value.Number()
	return int(max(0, min(n, maxRequested)))
}

// notJSON returns the error for a body that does not begin with JSON, in the words of Ollama's json.Decoder. It derives them from
// json.Unmarshal, because a Decoder would copy the body several times.
func notJSON(route string, body []byte, err error) error {
	if rawjson.SkipSpace(body, 0) == len(body) {
		if DialectOf(route) == OllamaDialect {
			return errors.New("missing request body")
		}
		return errors.New("EOF")
	}

	var syntax *json.SyntaxError
	decodeErr := json.Unmarshal(body, new(struct{}))
	if !errors.As(decodeErr, &syntax) || strings.HasSuffix(syntax.Error(), "after top-level value") {
		// The first value is valid JSON, so it was refused for its depth. Ollama, whose limit is higher, would read it.
		return fmt.Errorf("%v: arrays and objects can be nested at most %d levels deep", err, rawjson.MaxDepth)
	}

	// Unmarshal pretends that a space follows the text. An error about that space means that the body ends too early.
	failedAtEnd := strings.HasPrefix(syntax.Error(), "invalid character ' '") && body[syntax.Offset-1] != ' '
	if failedAtEnd || strings.HasPrefix(syntax.Error(), "unexpected end") {
		return errors.New("unexpected EOF")
	}
	return syntax
}
