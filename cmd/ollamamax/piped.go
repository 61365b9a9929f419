package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/lib/bounded"
	"github.com/ollamamax/ollamamax/internal/lib/input"
)

// maxPipedSecret is the size limit of a secret on standard input, in bytes. It holds the longest join token in UTF-16.
const maxPipedSecret = 16 << 10

// readPipedSecret replaces the - of --token or --join by standard input, before any command runs.
func readPipedSecret(cmd *cobra.Command, args []string) error {
	isPiped := func(name string) bool {
		flag := cmd.Flags().Lookup(name)
		return flag != nil && flag.Value.String() == "-"
	}

	var name, what string
	switch {
	case isPiped("token"):
		name = "token"
		what = "API key"
	case isPiped("join"):
		name = "join"
		what = "join token"
	default:
		return nil
	}

	backupIsPiped := cmd.Name() == "restore" && slices.Contains(args, "-")
	if isPiped("api-key-file") || backupIsPiped {
		return usageError{errors.New("only one value can come from standard input: set OLLAMAMAX_TOKEN instead of --token -")}
	}

	secret, err := pipedSecret(cmd, name, what)
	if err != nil {
		return err
	}
	return errors.Join(cmd.Flags().Set(name, secret), cmd.Flags().SetAnnotation(name, pipedAnnotation, []string{"true"}))
}

const pipedAnnotation = "piped"

// wasPiped reports whether a flag has got its value from standard input.
func wasPiped(cmd *cobra.Command, name string) bool {
	flag := cmd.Flags().Lookup(name)
	return flag != nil && flag.Annotations[pipedAnnotation] != nil
}

// pipedSecret returns standard input as the value of a flag. At a terminal, it asks for one line.
func pipedSecret(cmd *cobra.Command, flag, what string) (string, error) {
	in := cmd.InOrStdin()
	read := func() ([]byte, error) { return bounded.ReadAll(in, maxPipedSecret) }
	if isTerminal(in) {
		fmt.Fprintf(cmd.ErrOrStderr(), "Paste the %s: ", what)
		read = func() ([]byte, error) { return bufio.NewReader(in).ReadSlice('\n') }
	}

	// The read runs in a goroutine, because it cannot be interrupted. If it fails, the closed channel yields an empty secret.
	secrets := make(chan string, 1)
	go func() {
		defer close(secrets)
		text, err := read()
		if err == nil || errors.Is(err, io.EOF) {
			secrets <- strings.TrimSpace(string(input.Text(text)))
		}
	}()

	select {
	case <-cmd.Context().Done():
		return "", fmt.Errorf("interrupted while waiting for the %s on standard input", what)
	case secret := <-secrets:
		if secret == "" {
			return "", usageError{fmt.Errorf("--%s is -, but standard input has no %s: pipe only that into this command", flag, what)}
		}
		if err := input.CheckEncoding(secret); err != nil {
			return "", fmt.Errorf("read the %s from standard input: %w", what, err)
		}
		return secret, nil
	}
}
