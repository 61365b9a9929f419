package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/ollamamax/ollamamax/internal/api"
)

// explainNoRoute explains the error of a node whose version lacks a route. It returns any other error as it is.
func explainNoRoute(err error, action string) error {
	e, isOfNode := errors.AsType[*api.Error](err)
	if !isOfNode || e.Code != api.CodeNotFound || !strings.HasPrefix(e.Message, "no route ") {
		return err
	}
	return fmt.Errorf("%s runs an older version of OllamaMax, which cannot %s: upgrade it, or name a newer node with --api", e.Origin, action)
}
