package main

import (
	"encoding/base64"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/moby/buildkit/session/auth"
)

func query(t *testing.T, text string) url.Values {
	t.Helper()
	q, err := url.ParseQuery(text)
	if err != nil {
		t.Fatal(err)
	}
	return q
}

func TestSolveRequest(t *testing.T) {
	for text, want := range map[string]string{
		"memory=0&nocache=0&networkmode=default":     "map[image-resolve-mode:local] moby map[]",
		"pull=1&nocache=True&memswap=-1":             "map[image-resolve-mode:pull memswap:-1 no-cache:]",
		`buildargs={"A":"1","B":null}`:               "map[build-arg:A:1 image",
		"extrahosts=a:::1&extrahosts=b:host-gateway": "add-hosts:a=::1,b=gateway ",
		"t=web&t=registry:5000/db":                   "name:docker.io/library/web:latest,registry:5000/db:latest]",
		`t=web&outputs=[{"Type":"local"}]`:           " local map[]",
		"remote=client-session":                      "map[image-resolve-mode:local]",
		"t=Web":                                      `invalid tag "Web"`,
		"t=web@sha256:" + strings.Repeat("0", 64):    "cannot contain a digest",
		`cachefrom=["Web Cache"]`:                    `invalid --cache-from "Web Cache"`,
		"buildargs=sesame":                           "invalid JSON in the parameter buildargs",
	} {
		r, err := solveRequest(query(t, text), "gateway")
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(r.FrontendAttrs, " ", r.Exporters[0].Type, " ", r.Exporters[0].Attrs)
		}
		if !strings.Contains(got, want) || strings.Contains(got, "sesame") {
			t.Errorf("%s: %s, want %s", text, got, want)
		}
	}
}

func TestPruneRule(t *testing.T) {
	for text, want := range map[string]string{
		"all=1&keep-storage=5&max-used-space=7":         "&{true [] 0s 5 7 0}",
		`filters={"until":{"24h":true}}`:                "&{false [] 24h0m0s 0 0 0}",
		`filters={"until":["1970-01-02T00:00:00Z"]}`:    "&{false [] 48h0m0s 0 0 0}",
		`filters={"type":["regular"],"id":["a,b"]}`:     `[id~="a,b",type=="regular"]`,
		`filters={"label":["mine"],"until":["1h"]}`:     "<nil> <nil>",
		`filters={"label!":["mine"],"shared":["true"]}`: "[shared]",
		`filters={"parent":["a"]}`:                      `[parents~="a"]`,
		`filters={"shared":["false"]}`:                  "invalid filter 'shared=false'",
		`filters={"until":["soon"]}`:                    "such as 24h",
		`filters={"until":["1h","2h"]}`:                 "accepts only one value",
		"keep-storage=-1":                               "use a number of bytes",
	} {
		rule, err := pruneRule(query(t, text), time.Unix(3*24*3600, 0))
		if got := fmt.Sprint(rule, err); !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %s", text, got, want)
		}
	}
}

func TestLoginsGoToTheirRegistryOnly(t *testing.T) {
	l, err := parseLogins(base64.URLEncoding.EncodeToString([]byte(`{
		"https://index.docker.io/v1/": {"username": "anna", "password": "hub"},
		"registry:5000": {"username": "<token>", "identitytoken": "own"}}`)))
	if err != nil {
		t.Fatal(err)
	}
	for host, want := range map[string]string{
		"registry-1.docker.io": "anna:hub", "registry:5000": ":own", "registry": ":",
	} {
		c, err := l.Credentials(t.Context(), &auth.CredentialsRequest{Host: host})
		if got := c.GetUsername() + ":" + c.GetSecret(); err != nil || got != want {
			t.Errorf("%s gets %s, want %s: %v", host, got, want, err)
		}
	}
}
