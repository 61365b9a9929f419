//go:build !linux

package main

import "errors"

var errNoRealServer = errors.New("SCRIPTED_REAL needs Linux")

func become(string, []string) error { return errNoRealServer }

func load(string, []string, *pace) (int, error) { return 0, errNoRealServer }
