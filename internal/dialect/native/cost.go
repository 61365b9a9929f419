package native

import (
	"errors"

	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// Ollama's converters decode a nested schema once for each level, join texts one by one, and copy the name of a namespace into each
// of its tools. So a small body could cost far more than its size.
const (
	maxDepth     = 40
	maxNamespace = 256     // bytes of its name
	maxJoined    = 8 << 30 // the limit of cost.joined
	partsWeight  = 32      // the weight of a list inside a message, whose texts are always joined
)

// ErrTooCostly refuses a body whose conversion could take long, or much memory.
var ErrTooCostly = errors.New("the request is too intricate to convert")

// checkCost returns ErrTooCostly unless Ollama's converters can safely read a valid body.
func checkCost(body rawjson.Value) error {
	var c cost
	c.add(body, 0, false)
	if c.refused || c.joined > maxJoined {
		return ErrTooCostly
	}
	return nil
}

type cost struct {
	joined  int64 // estimates the work of joining texts: elements × bytes of text, summed over all lists
	refused bool  // the body is nested too deeply, or has a namespace that is nested or has too long a name
}

// add walks a value, and returns the bytes of its text.
func (c *cost) add(value rawjson.Value, depth int, inNamespace bool) (text int64) {
	switch {
	case c.refused || depth > maxDepth:
		c.refused = true
	case value.IsArray():
		var elements int64
		for element := range value.Elements {
			elements++
			text += c.add(element, depth+1, inNamespace)
		}
		if depth > 1 {
			elements *= partsWeight
		}
		c.joined += min(elements*text, maxJoined+1)
	case value.IsObject():
		text = c.addMembers(value, depth, inNamespace)
	default:
		text = int64(len(value))
	}
	return text
}

func (c *cost) addMembers(object rawjson.Value, depth int, inNamespace bool) (text int64) {
	isNamespace := false
	nameLength := 0
	for key, value := range object.Members {
		switch key.Name() {
		case "type":
			isNamespace = isNamespace || value.Inside().Is("namespace")
		case "name":
			nameLength = max(nameLength, len(value))
		}
	}
	if isNamespace && (inNamespace || nameLength > maxNamespace) {
		c.refused = true
	}

	for key, value := range object.Members {
		size := c.add(value, depth+1, inNamespace || isNamespace)
		if !isImageKey(key) {
			text += size
		}
	}
	return text
}

func isImageKey(key rawjson.Escaped) bool {
	return key.Is("url") || key.Is("image_url") || key.Is("data")
}
