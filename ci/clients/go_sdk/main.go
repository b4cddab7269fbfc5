// Prints an object with the Go SDK and its standard variables. After a line of input, it does so again with a new session.
package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log"
	"os"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/s3"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	settings := must(config.LoadDefaultConfig(context.Background()))
	client := s3.NewFromConfig(settings)
	show := func() {
		object := must(client.GetObject(context.Background(), &s3.GetObjectInput{Bucket: &os.Args[1], Key: &os.Args[2]}))
		fmt.Println(string(must(io.ReadAll(object.Body))))
	}
	show()
	must(bufio.NewReader(os.Stdin).ReadString('\n'))
	// The SDK does the same when the session ends.
	settings.Credentials.(*aws.CredentialsCache).Invalidate()
	show()
}
