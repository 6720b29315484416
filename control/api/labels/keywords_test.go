package labels

import (
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// documentedKeywords returns the keywords of each label in the reference, so that the tests cover future labels too.
func documentedKeywords(t *testing.T) map[string][]string {
	keyword := regexp.MustCompile("`([a-z@][a-z0-9-]*)`")
	keywords := map[string][]string{}
	for label, row := range referenceRows(t) {
		for _, match := range keyword.FindAllStringSubmatch(strings.Split(row, " | ")[2], -1) {
			keywords[label] = append(keywords[label], match[1])
		}
	}
	if !slices.Contains(keywords[Volume], VolumeStay) {
		t.Fatalf("failed to find the keywords in the reference: %v", keywords)
	}
	return keywords
}

// meaning returns everything that this package derives from one label.
func meaning(label, value string) any {
	set := map[string]string{HTTPHost: "example.com", label: value}
	settings, problems := Read(set)
	result := []any{settings, len(problems), Check(Node, label, value) == nil}
	switch label {
	case AllowFrom, AllowTo:
		return append(result, policyOf(label, set))
	case HTTPTLS, Publish:
		return result
	}
	return append(result, Value(set, label))
}

func TestKeywordsAcceptAnySpelling(t *testing.T) {
	synonyms := map[string][]string{
		"on": {"true", "True", "YES", "y"}, "off": {"false", "FALSE", "No", "n"},
		"true": {"on", "Yes"}, "false": {"OFF", "no"},
	}
	for label, keywords := range documentedKeywords(t) {
		for _, keyword := range keywords {
			title := strings.ToUpper(keyword[:1]) + keyword[1:]
			for _, spelling := range append(synonyms[keyword], title, strings.ToUpper(keyword), " "+title+"\r") {
				if got, want := meaning(label, spelling), meaning(label, keyword); !reflect.DeepEqual(got, want) {
					t.Errorf("%s=%q differs from %s:\n got %+v\nwant %+v", label, spelling, keyword, got, want)
				}
			}
		}
	}
}

func TestIsNewSpelling(t *testing.T) {
	for label, want := range map[string]bool{
		"shoal.volume=stay": false, "shoal.volume= stay ": false, "shoal.volume=Stay": true,
		"shoal.remote=off": false, "shoal.remote=false": true,
		"shoal.http.strip=On": false, "shoal.http.strip=true": true,
		"shoal.http.tls=Internal": false, `shoal.http.tls="secret:Cert"`: false, "shoal.http.tls=false": true,
		"shoal.rotate=true": false, "shoal.rotate=yes": true, "shoal.volume.default=stay ": true,
		"shoal.schedule=0 3 * * MON": false, "shoal.schedule=@Daily": true, "shoal.depends-on=DB": false,
	} {
		name, value, _ := strings.Cut(label, "=")
		if got := IsNewSpelling(map[string]string{name: value}, name); got != want {
			t.Errorf("%q: got %t, want %t", label, got, want)
		}
	}
}
