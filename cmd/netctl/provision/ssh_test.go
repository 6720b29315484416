package provision

import (
	"bufio"
	"io"
	"strings"
	"testing"

	"shoal/test/framework/sshsettings"
)

// sudo-rs 0.2.5 reads the password through a buffer, whose contents the command never receives.
func TestScriptFollowsTheBufferOfSudo(t *testing.T) {
	_, stdin := (&server{password: "secret\n"}).invocation(nil)
	pipe := strings.NewReader(stdin)
	password, err := bufio.NewReaderSize(pipe, 8192).ReadString('\n')
	if err != nil || password != "secret\n" {
		t.Fatalf("sudo reads %q: %v", password, err)
	}
	if rest, err := io.ReadAll(pipe); err != nil || strings.TrimLeft(string(rest), "\n") != script {
		t.Errorf("the shell reads %.100q: %v", rest, err)
	}
}

func TestLoginToleratesSettingsForInteractiveLogins(t *testing.T) {
	sshsettings.Suite(t, func() {
		srv, err := parseDestination(sshsettings.Host)
		if err != nil {
			t.Fatal(err)
		}
		// The login fails, because no command runs.
		_ = withSession(t.Context(), Config{}, func(s *session) error { return s.connect(t.Context(), srv) })
	})
}
