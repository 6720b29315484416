package logfile

import (
	"encoding/json"
	"reflect"
	"testing"
	"time"
)

// FuzzEncode checks that lines are identical to those of encoding/json, and that they do not need the slow decoder.
func FuzzEncode(f *testing.F) {
	var all []byte
	for c := range 256 {
		all = append(all, byte(c))
	}
	for _, text := range []string{"", "hello\n", string(all), "é€😀\u2028\u2029\ufffd", "cut \xe2\x82", `\u0041\`} {
		f.Add(text, "", int64(1_700_000_000_123_456_000))
		f.Add(text, text, int64(0))
	}
	f.Fuzz(func(t *testing.T, text, attribute string, nanoseconds int64) {
		e := Entry{Log: text, Stream: "stderr", Time: time.Unix(0, nanoseconds).UTC()}
		if attribute != "" {
			e.Attrs = map[string]string{"tag": attribute}
		}
		want, err := json.Marshal(e)
		got := appendLine(nil, []byte(e.Log), e.Stream, encodeAttrs(e.Attrs), e.Time)
		if err != nil || string(got) != string(want)+"\n" {
			t.Fatalf("got %q, want %q, %v", got, want, err)
		}
		if _, fast := new(decoder).decodeCommon(got); fast != (e.Attrs == nil) {
			t.Errorf("decodeCommon(%q) returned %v", got, fast)
		}
		checkDecode(t, got)
	})
}

// FuzzDecode checks that any line is decoded or rejected as by encoding/json.
func FuzzDecode(f *testing.F) {
	const end = `","stream":"stdout","time":"2026-01-02T12:00:00.5+01:00"}` + "\n"
	for _, text := range []string{
		"plain", `\ud83d\ude00`, `\ud83d`, `\/`, `\x`, `\u00E9`, `\u+0e9`, `\u12`, `\`, "<&>", "\x01", "\xff", `a"b`,
		`a","log":"b`, `\ufffd`,
	} {
		f.Add([]byte(logKey + text + end))
	}
	f.Add([]byte(`{"log":"a","stream":"stdout","time":"yesterday"}` + "\n"))
	f.Add([]byte(`{"log":"a","stream":"stdout","time":"2026-01-02T12:00:00Z","log":"b"}` + "\n"))
	f.Add([]byte(`{"log":"cut`))
	f.Fuzz(checkDecode)
}

func checkDecode(t *testing.T, line []byte) {
	var want Entry
	wantErr := json.Unmarshal(line, &want)
	got, err := new(decoder).decode(line)
	if (err == nil) != (wantErr == nil) || !reflect.DeepEqual(got, want) {
		t.Errorf("%q: got %+v, %v, want %+v, %v", line, got, err, want, wantErr)
	}
}
