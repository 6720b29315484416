package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"text/template"

	"github.com/docker/cli/cli-plugins/metadata"
	"github.com/docker/cli/cli/command/formatter/tabwriter"
	"github.com/docker/cli/templates"
	"github.com/moby/moby/api/types/system"
	dockerclient "github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal/cmd/netctl/client"
)

var (
	commitJSON     = regexp.MustCompile(`Commit":\{"ID":("[^"]+")`)
	defaultAPIJSON = regexp.MustCompile(`("DefaultAPIVersion":)"[^"]*"`)
)

// clientVersion is netctl's part of the output of "version" and "info".
type clientVersion struct {
	Platform          *struct{ Name string } `json:",omitempty"`
	Version           string                 `json:",omitempty"`
	APIVersion        string                 `json:"ApiVersion,omitempty"`
	DefaultAPIVersion string                 `json:",omitempty"`

	GitCommit, GoVersion, Os, Arch, BuildTime string `json:",omitempty"`
	Context                                   string
}

type clientInfo struct {
	Debug bool
	clientVersion
	Plugins []struct {
		metadata.Metadata
		Name, Path    string   `json:",omitempty"`
		Err           any      `json:",omitempty"`
		ShadowedPaths []string `json:",omitempty"`
	}
	Warnings []string
}

// infoType is the value of the templates of "info". The template can use clientInfoType without a daemon.
var (
	infoType = reflect.TypeFor[struct {
		*system.Info
		ServerErrors []string    `json:",omitempty"`
		UserName     string      `json:"-"`
		ClientInfo   *clientInfo `json:",omitempty"`
		ClientErrors []string    `json:",omitempty"`
	}]()
	clientInfoType = reflect.TypeFor[struct {
		ClientInfo   *clientInfo `json:",omitempty"`
		ClientErrors []string    `json:",omitempty"`
	}]()
)

// withDefaultAPI replaces the newest API version of docker/cli with the version that netctl requests.
func withDefaultAPI(line []byte) []byte {
	return defaultAPIJSON.ReplaceAll(line, []byte(`$1"`+client.APIVersion+`"`))
}

func (o releasedOutput) info(_ *cobra.Command, next runFunc) runFunc {
	return func(cmd *cobra.Command, args []string) error {
		format := templateOf(cmd)
		tmpl, err := templates.Parse(format)
		if err != nil || format == "" {
			return next(cmd, args)
		}
		show := func(t reflect.Type) func(io.Writer, []byte) error {
			return func(out io.Writer, line []byte) error {
				line = withDefaultAPI(commitJSON.ReplaceAll(line, []byte(`$0,"Expected":$1`)))
				info, err := decodeReleased(line, t, tmpl)
				if err == nil && t == clientInfoType {
					err = tmpl.Execute(io.Discard, info) // a template that fails here needs the daemon
				}
				if err != nil {
					return err
				}
				defer fmt.Fprintln(out)
				return tmpl.Execute(out, info)
			}
		}
		const clientOnly = `{"ClientInfo":{{json .ClientInfo}},"ClientErrors":{{json .ClientErrors}}}`
		if strings.Contains(format, ".Client") && o.eachLine(cmd, args, next, clientOnly, show(clientInfoType)) == nil {
			return nil
		}
		return o.eachLine(cmd, args, next, "json", show(infoType))
	}
}

// releasedVersion is the value of the templates of "version".
type releasedVersion struct {
	Client clientVersion
	Server *struct {
		Platform   struct{ Name string }
		Components []system.ComponentVersion `json:",omitempty"`

		Version                        string
		APIVersion                     string `json:"ApiVersion"`
		MinAPIVersion                  string `json:",omitempty"`
		GitCommit, GoVersion, Os, Arch string
		KernelVersion                  string `json:",omitempty"`
		Experimental                   bool   `json:",omitempty"`
		BuildTime                      string `json:",omitempty"`
	}
}

func (o releasedOutput) version(_ *cobra.Command, next runFunc) runFunc {
	return func(cmd *cobra.Command, args []string) error {
		if templateOf(cmd) == "" {
			return o.eachLine(cmd, args, next, "", func(out io.Writer, line []byte) error {
				_, err := io.WriteString(out, strings.NewReplacer(
					client.APIVersion+" (downgraded from "+dockerclient.MaxAPIVersion+")", client.APIVersion,
					"from "+dockerclient.MaxAPIVersion, "from "+client.APIVersion).Replace(string(line)))
				return err
			})
		}
		tmpl, err := templates.New("version").Funcs(template.FuncMap{
			"getDetailsOrder": func(c system.ComponentVersion) []string { return slices.Sorted(maps.Keys(c.Details)) },
		}).Parse(templateOf(cmd))
		if err != nil {
			return next(cmd, args)
		}
		return o.eachLine(cmd, args, next, "json", func(out io.Writer, line []byte) error {
			var v releasedVersion
			if err := json.Unmarshal(withDefaultAPI(line), &v); err != nil {
				return err
			}
			w := tabwriter.NewWriter(out, 20, 1, 1, ' ', 0)
			err := tmpl.Execute(w, v)
			fmt.Fprintln(w)
			return errors.Join(err, w.Flush())
		})
	}
}
