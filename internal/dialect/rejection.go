package dialect

import (
	"regexp"
	"strings"
)

var invalidField = regexp.MustCompile(`^invalid format: .*; expected "json"|^option "\w+" must be of `)

// IsRejectedBy reports whether an error is one that Ollama gives status 500 although the request is at fault. An error in the model's
// own template is not one, because another version of Ollama may accept that template.
func (r *Request) IsRejectedBy(message string) bool {
	return invalidField.MatchString(message) || (strings.HasPrefix(message, "template: ") && r.Has(OwnTemplate))
}
