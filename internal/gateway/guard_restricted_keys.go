package gateway

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// An API key that is restricted to some models may send only the fields that are known to reach no other model. A newer engine may have a
// new field that does, as draft_files does in /api/create. Package access has the list of routes for such a key.

// changeFields are the safe fields of the routes that change models. A request with another field is refused.
var changeFields = map[string]rawjson.Names{
	"/api/pull":   rawjson.NewNames("model name stream insecure username password runner"),
	"/api/push":   rawjson.NewNames("model name stream insecure username password"),
	"/api/delete": rawjson.NewNames("model name"),
	"/api/copy":   rawjson.NewNames("source destination"),
	"/api/create": rawjson.NewNames(`model name stream from template license system parameters messages renderer parser requires capabilities
		quantize quantization`),
}

// promptFields are the safe fields of prompts and of /api/show: those of Ollama, OpenAI and Anthropic, and the sampling fields of
// llama-server and vLLM. Clients often send fields that Ollama ignores, so other fields are removed, and the request goes on.
var promptFields = rawjson.NewNames(`
	model runner prompt suffix system template context stream raw format keep_alive images options think truncate shift logprobs
	top_logprobs messages tools input dimensions state questions videos verbose all_manifests
	_debug_render_only _count_only _reserve_tokens

	stream_options max_tokens max_completion_tokens max_output_tokens seed stop temperature top_p frequency_penalty presence_penalty
	logit_bias n best_of echo response_format tool_choice parallel_tool_calls functions function_call reasoning reasoning_effort
	verbosity encoding_format instructions text truncation include background store user metadata prompt_cache_key service_tier
	conversation previous_response_id max_tool_calls modalities audio prediction safety_identifier

	stop_sequences top_k thinking output_config cache_control context_management

	n_predict n_keep n_probs n_cmpl min_p typical_p top_n_sigma repeat_penalty repeat_last_n repetition_penalty dynatemp_range
	dynatemp_exponent dry_multiplier dry_base dry_allowed_length dry_penalty_last_n dry_sequence_breakers xtc_probability xtc_threshold
	mirostat mirostat_tau mirostat_eta samplers grammar json_schema ignore_eos min_tokens stop_token_ids skip_special_tokens cache_prompt
	timings_per_token return_progress reasoning_format chat_template_kwargs add_generation_prompt continue_final_message
	structured_outputs guided_json guided_regex guided_choice guided_grammar cache_salt truncate_prompt_tokens bad_words
	allowed_token_ids include_stop_str_in_output include_reasoning documents add_special_tokens spaces_between_special_tokens length_penalty
	use_beam_search prompt_logprobs return_tokens return_token_ids mm_processor_kwargs thinking_budget_tokens t_max_predict_ms
	embd_normalize post_sampling_probs min_keep n_indent n_discard`)

// extraFields are the further safe fields of the routes that only some engines have.
var extraFields = rawjson.NewNames(`
	voice speed stream_format language file timestamp_granularities to_language
	image mask size quality style output_format output_compression partial_images input_fidelity moderation negative_prompt
	num_inference_steps guidance_scale
	query queries texts top_n text_1 text_2 return_documents return_text raw_scores instruction max_tokens_per_doc normalize use_activation
	input_prefix input_suffix input_extra t_max_prompt_ms response_fields
	content tokens add_special parse_special with_pieces return_token_strs`)

// droppedHeader tells the client which fields were removed from its request.
const droppedHeader = "X-Ollamamax-Dropped"

// maxQuotedField is how many bytes of a field's name appear in an error.
const maxQuotedField = 100

// restrict refuses a request that the caller's key does not allow, and removes unknown fields from a prompt.
func (g *Gateway) restrict(x *exchange, d *draft) error {
	c := cluster.CallerOf(x.r.Context())
	if !c.Restricted() || d.route.searches() {
		return nil
	}

	// Engines differ in which of several names they use, and some read the URL's query.
	for _, name := range slices.Concat(d.fields.Names, x.r.URL.Query()["model"]) {
		if err := d.mayName(x.r, name); err != nil {
			return err
		}
	}
	// Without a valid name, some engines would use whichever model they have. Only forwardExtra adds one, and not to a form.
	getsImpliedModel := d.route.does.IsExtra() && d.form == nil
	if (d.Model == "" && !getsImpliedModel) || d.has(dialect.WrongType) {
		return badRequest("model is required and must be a string")
	}

	if d.form != nil {
		return restrictForm(&d.request)
	}
	object := d.fields.Object
	if d.route.changes() {
		return g.restrictChange(c, &d.request, object)
	}

	// Blank edits d.text in place, which then becomes the body.
	var dropped []string
	rawjson.Blank(object, func(key rawjson.Escaped) bool {
		name := key.Name()
		isOldModelField := name == "name" && d.route.does.Has(dialect.OldName)
		unknown := !d.isSafe(name) && !isOldModelField
		if unknown {
			dropped = append(dropped, name)
		}
		return unknown
	})
	if len(dropped) > 0 {
		d.setText(d.text)
		x.w.Header().Set(droppedHeader, excerpt(strings.Join(dropped, ", ")))
	}
	return nil
}

// isSafe reports whether a field of a prompt is known to reach no other model.
func (req *request) isSafe(field string) bool {
	return promptFields.Has(field) || (req.route.does.IsExtra() && extraFields.Has(field))
}

// restrictForm refuses a form with an unknown field. Forms for Ollama's own route for transcriptions are exempt.
func restrictForm(req *request) error {
	for _, field := range req.form.fields {
		if req.route.does.IsExtra() && !req.isSafe(strings.TrimSuffix(field, "[]")) {
			return refuse(http.StatusForbidden, fmt.Sprintf(
				"this API key is restricted to certain models, so it can send only known fields: remove %q, or use an unrestricted key",
				sanitize(field, maxQuotedField)))
		}
	}
	return nil
}

// restrictChange refuses a change that might bring the files of other models under a name that the key allows.
func (g *Gateway) restrictChange(c cluster.Caller, req *request, object rawjson.Value) error {
	for key, value := range object.Members {
		if name := key.Name(); !value.IsEmpty() && !changeFields[req.route.path].Has(name) {
			return refuse(http.StatusForbidden, fmt.Sprintf(
				"this API key is restricted to certain models, so it cannot create models from files or other sources: "+
					"remove %q, or use an unrestricted key",
				sanitize(name, maxQuotedField)))
		}
	}

	if req.route.path == dialect.PullRoute {
		return mayPull(c, req.Model)
	}
	// Ollama would pull a base model that the cluster does not have.
	if req.base() != "" && len(g.deps.View().Replicas(req.base())) == 0 {
		return mayPull(c, req.base())
	}
	return nil
}

// mayPull refuses a registry that the key does not name. It could serve a manifest that points to another model's files.
func mayPull(c cluster.Caller, model string) error {
	if registry := c.ClosedRegistry(model); registry != "" {
		return refuse(http.StatusForbidden, fmt.Sprintf("this API key is restricted to certain models, and cannot pull from %[1]s: "+
			"ask an admin for a key that allows '%[1]s/*'", excerpt(registry)))
	}
	return nil
}

// mayName is like mayUse, but more lenient for the request's own model: it is enough if the key allows the model's canonical name.
// That does not apply to a request that has pinned the model by its digest.
func (req *request) mayName(r *http.Request, name string) error {
	err := mayUse(r, name)
	isOwnModel := name == req.Model && !req.Pinned
	if err != nil && isOwnModel && mayUse(r, req.Key()) == nil {
		return nil
	}
	return err
}

// mayUse returns an error if the caller's key does not allow the model.
func mayUse(r *http.Request, model string) error {
	c := cluster.CallerOf(r.Context())
	if model == "" || !c.Restricted() {
		return nil
	}
	if c.MayUse(model) && !cluster.DigestName(model) {
		return nil
	}

	return refuse(http.StatusForbidden, fmt.Sprintf(
		"the API key of %s allows only the models %s, not %s: use one of those, or ask an admin to allow this model",
		c.User, strings.Join(c.Models, ", "), excerpt(model)))
}

// mustBeListed returns Ollama's error if a restricted API key asks for a model that no node has. Otherwise any engine would get the
// request, and a llama-server responds with its model, whatever the name.
func (g *Gateway) mustBeListed(x *exchange, req *request) error {
	if !cluster.CallerOf(x.r.Context()).Restricted() || req.Model == "" || req.route.changes() {
		return nil
	}
	if cluster.CloudModel(req.Model) || len(holdersFor(g.deps.View(), req)) > 0 {
		return nil
	}
	return req.notFound(g.deps.View())
}
