package certs

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"shoal/control/api"
)

func TestParseRetryAfter(t *testing.T) {
	for header, want := range map[string]time.Duration{
		"120": 2 * time.Minute, "0": time.Second, "": time.Hour, "-5": time.Hour, "4000000000": retryAfterMax,
		noon.Add(day).Format(http.TimeFormat): day, noon.Add(-day).Format(http.TimeFormat): time.Second,
	} {
		if got := parseRetryAfter(noon, header).Sub(noon); got != want {
			t.Errorf("%q: got %s, want %s", header, got, want)
		}
	}
}

func TestAccountChanges(t *testing.T) {
	old := plannedAccount
	old.Email = "a@example.com"
	for want, setup := range map[string]api.HTTPSetup{
		"":                        {Email: new("b@example.com")},
		"add --accept-terms":      {Directory: new("https://other.invalid/dir")},
		"use an HTTPS URL":        {Directory: new("http://other.invalid/dir"), AcceptTerms: true},
		"without credentials":     {Directory: new("https://a:b@other.invalid/dir"), AcceptTerms: true},
		"needs a contact address": {Email: new("Anna <a@example.com>")},
		"requires both":           {EABKeyID: "id", AcceptTerms: true},
	} {
		_, err := changedAccount(old, setup)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
