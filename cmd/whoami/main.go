// Command whoami is a sample service. It replies to each request with its task, its node and the client's address, over
// HTTP and UDP on the same port. It can also act as a client, so that a container without a shell can test connections.
// It stores nothing.
package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
)

// version is set by the linker.
var version = "1"

const usage = `usage: whoami                      serve HTTP and UDP on $PORT (80)
       whoami get [-n N] URL       fetch URL N times, a new connection each
       whoami udp [-n N] ADDR:PORT ask over UDP N times
       whoami lookup NAME          print the addresses of NAME
       whoami echo                 write what it reads, until that ends
       whoami exit CODE            end at once
`

func main() {
	os.Exit(run(os.Args[1:]))
}

// run returns the exit status: 0 for success, 1 for a failure, 2 for wrong usage.
func run(args []string) int {
	if len(args) == 0 {
		return report(serve())
	}
	if args[0] == "exit" && len(args) == 2 {
		code, err := strconv.Atoi(args[1])
		if err == nil {
			return code
		}
	}
	command, known := map[string]func([]string) error{"get": get, "udp": udp, "lookup": lookup, "echo": echo}[args[0]]
	if !known {
		fmt.Fprint(os.Stderr, usage)
		return 2
	}
	return report(command(args[1:]))
}

func report(err error) int {
	if err == nil {
		return 0
	}
	fmt.Fprintln(os.Stderr, "whoami:", err)
	if _, wrong := errors.AsType[usageError](err); wrong {
		fmt.Fprint(os.Stderr, usage)
		return 2
	}
	return 1
}

// echo copies stdin to stdout.
func echo(args []string) error {
	if len(args) > 0 {
		return usageError("echo takes no argument")
	}
	_, err := io.Copy(os.Stdout, os.Stdin)
	return err
}

// usageError is the error of an invalid command line.
type usageError string

func (u usageError) Error() string { return string(u) }
