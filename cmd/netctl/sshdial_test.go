package main

import (
	"io"
	"testing"

	"shoal/test/framework/sshsettings"
)

func TestContextToleratesSettingsForInteractiveLogins(t *testing.T) {
	sshsettings.Suite(t, func() {
		dial, err := sshDialer("ssh://" + sshsettings.Host)
		if err != nil {
			t.Fatal(err)
		}
		conn, err := dial(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		_, _ = io.Copy(io.Discard, conn) // the suite reports ssh's error
	})
}
