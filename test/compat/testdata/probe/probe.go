// Command probe is not a program of its own. The test adds these files to the netctl of each release, which then runs
// many command lines in one process. They must compile with the source of every release that the test compares.
package main

import (
	stdbytes "bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"reflect"
	"runtime"
	"strings"
	"sync"
	_ "unsafe" // for go:linkname

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// probeCompletions would keep every command tree alive.
//
//go:linkname probeCompletions github.com/spf13/cobra.flagCompletionFunctions
var probeCompletions map[*pflag.Flag]cobra.CompletionFunc

type probeResult struct {
	Exit           int
	Stdout, Stderr string
	Templates      [][]string
	Commands       []probeCommand
}

type probeCommand struct {
	Path, Aliases []string
	Use, Short    string
	Flags         []probeFlag
}

type probeFlag struct{ Name, Shorthand, Type, Usage, Source string }

// init serves the test's requests on the descriptors 3 and 4, so main never runs.
func init() {
	requests, results := json.NewDecoder(os.NewFile(3, "requests")), json.NewEncoder(os.NewFile(4, "results"))
	for {
		var request struct {
			Args, Env []string
			Describe  bool
		}
		if requests.Decode(&request) != nil {
			os.Exit(0)
		}
		os.Clearenv()
		for _, pair := range request.Env {
			name, value, _ := strings.Cut(pair, "=")
			os.Setenv(name, value)
		}
		var result probeResult
		if request.Describe {
			docker, _ := command.NewDockerCli()
			root, _ := newCommandTree(docker)
			result.Commands = probeTree(root)
		} else {
			result = probeRun(request.Args)
		}
		clear(probeCompletions)
		results.Encode(result)
	}
}

type probeBuffer struct {
	mu   sync.Mutex
	text stdbytes.Buffer
}

func (b *probeBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *probeBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// probeRun does what main does. The standard input confirms a prompt.
func probeRun(args []string) (result probeResult) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var stdout, stderr probeBuffer
	probeFound = nil
	defer func() {
		if failure := recover(); failure != nil {
			result.Exit = 2
			fmt.Fprintln(&stderr, "panic:", failure)
		}
		result.Stdout, result.Stderr, result.Templates = stdout.String(), stderr.String(), probeFound
	}()
	err := run(ctx, append([]string{}, args...), command.WithInputStream(io.NopCloser(strings.NewReader("y\n"))),
		command.WithOutputStream(&stdout), command.WithErrorStream(&stderr))
	if err != nil {
		result.Exit = exitCode(err)
		fmt.Fprintln(&stderr, err)
	}
	return result
}

func probeTree(cmd *cobra.Command) []probeCommand {
	c := probeCommand{Path: strings.Fields(cmd.CommandPath())[1:], Aliases: cmd.Aliases, Use: cmd.Use, Short: cmd.Short}
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		c.Flags = append(c.Flags, probeFlag{f.Name, f.Shorthand, f.Value.Type(), f.Usage, probeSource(f.Value)})
	})
	all := []probeCommand{c}
	for _, sub := range cmd.Commands() {
		all = append(all, probeTree(sub)...)
	}
	return all
}

// probeSource returns the file that parses a flag's value. It skips netctl's wrappers.
func probeSource(value pflag.Value) string {
	if v := reflect.Indirect(reflect.ValueOf(value)); v.Kind() == reflect.Struct {
		if inner := v.FieldByName("Value"); inner.IsValid() && inner.Type() == reflect.TypeFor[pflag.Value]() {
			return probeSource(inner.Interface().(pflag.Value))
		}
	}

	method, _ := reflect.TypeOf(value).MethodByName("Set")
	file, _ := runtime.FuncForPC(method.Func.Pointer()).FileLine(method.Func.Pointer())
	return file
}
