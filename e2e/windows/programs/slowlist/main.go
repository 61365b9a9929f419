//go:build windows

// Command slowlist is a proxy that stretches the moment in which Ollama has a folder of manifests open for a list of its models, from a
// millisecond to two seconds. A test can then run a command at that moment. It prints the path of each request, once the folder is open.
//
//	slowlist ADDRESS OLLAMA-URL FOLDER
package main

import (
	"fmt"
	"log"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"time"
)

func main() {
	ollama, err := url.Parse(os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	proxy := httputil.NewSingleHostReverseProxy(ollama)

	log.Fatal(http.ListenAndServe(os.Args[1], http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/api/tags" {
			holdOpen(os.Args[3])
		} else {
			fmt.Println(r.URL.Path)
		}
		proxy.ServeHTTP(w, r)
	})))
}

// holdOpen creates and opens a folder as Ollama's list does, which lets nobody delete it.
func holdOpen(dir string) {
	_ = os.MkdirAll(dir, 0o755)
	folder, err := os.Open(dir)
	if err != nil {
		log.Print(err)
		return
	}
	defer folder.Close()

	fmt.Println("/api/tags")
	time.Sleep(2 * time.Second)
}
