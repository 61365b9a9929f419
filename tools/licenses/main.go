// Command licenses prints the licences of the third-party code in the binary for one platform.
//
//	licenses CHECKOUT OS ARCH
//
// It asks the go command which packages are linked and which files are embedded. It fails if a component has no licence file, but it
// does not judge whether a licence is acceptable.
package main

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const preface = `Third-party software in OllamaMax

OllamaMax contains the following components. Each remains under its own licence.
`

// sourceNotice is what section 3.2 of the MPL asks of those who distribute a binary.
const sourceNotice = `
This component is used unmodified under the Mozilla Public License 2.0.
You can get its source code under that licence, free of charge, with:
    %s
`

func main() {
	if len(os.Args) != 4 {
		fmt.Fprintln(os.Stderr, "usage: licenses CHECKOUT OS ARCH")
		os.Exit(2)
	}
	text, err := notices(os.Args[1], os.Args[2], os.Args[3])
	if err == nil {
		_, err = os.Stdout.Write(text)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "collect the licences:", err)
		os.Exit(1)
	}
}

func notices(checkout, goos, goarch string) ([]byte, error) {
	found, err := findComponents(checkout, goos, goarch)
	if err != nil {
		return nil, err
	}
	out := bytes.NewBufferString(preface)
	for _, name := range slices.Sorted(maps.Keys(found)) {
		texts, err := licenceTexts(found[name])
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		fmt.Fprintf(out, "\n%s\nComponent: %s\n", strings.Repeat("=", 80), name)
		if bytes.Contains(texts, []byte("Mozilla Public License")) {
			if found[name].download == "" {
				return nil, fmt.Errorf("%s is under the MPL: say in tools/licenses where its source code is", name)
			}
			fmt.Fprintf(out, sourceNotice, found[name].download)
		}
		out.Write(texts)
	}
	return out.Bytes(), nil
}

func licenceTexts(c *component) (texts []byte, err error) {
	files, err := c.licenceFiles()
	if err != nil {
		return nil, err
	}
	for _, file := range files {
		text, err := os.ReadFile(filepath.Join(c.root, file))
		if err != nil {
			return nil, err
		}
		texts = fmt.Appendf(texts, "\n--- %s ---\n\n%s\n", file, text)
	}
	return texts, nil
}
