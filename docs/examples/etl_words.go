// An ETL program in WebAssembly that normalises text. The targets need a runtime in `etl.wasm`, such as
// /usr/local/bin/wasmtime, and any of its libraries outside /usr in `etl.paths`.
//
//	GOOS=wasip1 GOARCH=wasm go build -o etl-words.wasm etl_words.go
//	weir etl init --code etl-words.wasm
//	weir etl get etl-words ais://texts/a.txt a.txt
package main

import (
	"io"
	"log"
	"os"
	"strings"
)

func main() {
	text, err := io.ReadAll(os.Stdin)
	if err != nil {
		log.Fatal(err)
	}
	os.Stdout.WriteString(strings.ToLower(strings.Join(strings.Fields(string(text)), " ")))
}
