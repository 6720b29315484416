package main

import (
	"io"
	"strings"
	"testing"

	"filippo.io/age"
)

func TestSnapshotKeysAsPasted(t *testing.T) {
	identity, err := age.GenerateX25519Identity() //nolint:staticcheck // Users have such keys.
	if err != nil {
		t.Fatal(err)
	}
	for _, value := range []string{"", identity.String()} {
		_, err := parseRecipients([]string{value})
		if err == nil || strings.Contains(strings.ToUpper(err.Error()), identity.String()) {
			t.Errorf("the recipient %q must be rejected without being printed: %v", value, err)
		}
	}
	recipients, err := parseRecipients([]string{` "` + identity.Recipient().String() + "\"\r"})
	if err != nil {
		t.Fatal(err)
	}
	encrypted, err := age.EncryptReader(strings.NewReader("state"), recipients...)
	if err != nil {
		t.Fatal(err)
	}
	plain, err := decryptSnapshot(encrypted, strings.NewReader("\ufeff# key\r\n "+identity.String()+" \r\n"), "-")
	if err != nil {
		t.Fatal(err)
	}
	if text, err := io.ReadAll(plain); err != nil || string(text) != "state" {
		t.Errorf("decrypted %q: %v", text, err)
	}
}
