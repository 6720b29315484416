// Package sshsettings checks a caller of ssh against the settings that users write for interactive logins. The real
// ssh evaluates the settings and the caller's flags, but never connects.
package sshsettings

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"shoal/test/framework/need"
)

// Host is the destination of all logins.
const Host = "server.invalid"

// wrapper records the settings of a login. Like an older ssh, it neither prints nor accepts the options in UNKNOWN.
const wrapper = `#!/bin/sh
if echo "$*" | grep -Eqi -- "-o($UNKNOWN)="; then echo "Bad configuration option" >"$DIR/login"; exit 255; fi
case " $* " in
*" -G "*) "$SSH" -F "$DIR/config" "$@" | grep -Evi "^($UNKNOWN) " ;;
*" -O"*) ;;
*) "$SSH" -F "$DIR/config" -G "$@" >"$DIR/login" 2>&1 ;;
esac
`

type row struct{ config, want, wantNot, unknown string }

func rows() []row {
	all := []row{
		{config: "RemoteCommand tmux new -A", wantNot: "remotecommand"},
		{config: "RequestTTY force", want: "requesttty false"},
		{config: "SessionType none", want: "sessiontype default"},
		{config: "StdinNull yes", want: "stdinnull no"},
		{config: "ForkAfterAuthentication yes", want: "forkafterauthentication no"},
		{config: "PermitLocalCommand yes\nLocalCommand echo hello", want: "permitlocalcommand no"},
		{config: "LocalForward 8080 localhost:80\nExitOnForwardFailure yes", want: "exitonforwardfailure no"},
		{config: "IgnoreUnknown UseKeychain\nUseKeychain yes", want: "controlpath /"},
		{unknown: "RemoteCommand|SessionType|StdinNull|ForkAfterAuthentication", want: "controlpath /"},
		{config: "ControlMaster no", wantNot: "controlpath"},
	}
	for _, setting := range []string{"ControlPath none", "Include $DIR/none"} {
		for block, applies := range map[string]bool{
			"Host " + Host: true, "Host other": false, "Match final host " + Host: true,
			"Match final host other": false,
		} {
			r := row{config: block + "\n" + setting, want: "controlpath /"}
			if applies {
				r.want, r.wantNot = "", "controlpath"
			}
			all = append(all, r)
		}
	}
	return append(all, row{config: "ControlPath none\nHost *\nControlMaster auto\nControlPath $DIR/%C",
		wantNot: "controlpath"})
}

// Suite calls login once for each configuration. login must run a command on Host, and wait for ssh to exit.
func Suite(t *testing.T, login func()) {
	program, err := exec.LookPath("ssh")
	need.Feature(t, "ssh", err)
	dir := t.TempDir()
	write := func(name, content string) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	write("ssh", wrapper)
	write("none", "ControlPath none\n")
	t.Setenv("PATH", fmt.Sprintf("%s:%s", dir, os.Getenv("PATH")))
	t.Setenv("SSH", program)
	t.Setenv("DIR", dir)
	for _, r := range rows() {
		write("config", strings.ReplaceAll(r.config, "$DIR", dir)+"\n")
		write("login", "")
		t.Setenv("UNKNOWN", r.unknown)
		login()
		got, err := os.ReadFile(filepath.Join(dir, "login"))
		has := func(line string) bool { return regexp.MustCompile("(?m)^" + line).Match(got) }
		switch {
		case err != nil || !has("hostname "+Host):
			t.Errorf("with %q, ssh fails: %s %v", r.config, got, err)
		case !has(r.want):
			t.Errorf("with %q, the login lacks %q", r.config, r.want)
		case r.wantNot != "" && has(r.wantNot):
			t.Errorf("with %q, the login uses %s", r.config, r.wantNot)
		}
	}
}
