package projectfiles

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal/control/api"
	"shoal/internal/filearchive"
)

func (v volume) writeAsApplication(name string) {
	v.Helper()
	if info, err := os.Stat(filepath.Dir(v.at(name))); err == nil && !info.IsDir() {
		v.must(os.Remove(filepath.Dir(v.at(name))))
	}
	v.must(os.RemoveAll(v.at(name)))
	v.must(os.MkdirAll(filepath.Dir(v.at(name)), 0o755))
	v.must(os.WriteFile(v.at(name), []byte("live"), 0o644))
}

// For every pair of uploads and every write between them, Inspect predicts whether a confirmed upload replaces the
// application's file, and an unconfirmed upload never does.
func TestUploadsNeverReplaceWrittenFilesUnconfirmed(t *testing.T) {
	uploads := []string{"", "a=1", "a=2", "a a/b=1", "a a/b=2"}
	for _, first := range uploads {
		for _, second := range uploads {
			for _, written := range []string{"a", "a/b", "a/own"} {
				v := volume{t, t.TempDir()}
				v.apply("", first)
				v.writeAsApplication(written)
				survives := func() bool {
					data, err := os.ReadFile(v.at(written))
					return err == nil && string(data) == "live"
				}
				archive, err := filearchive.Encode(entries(second))
				v.must(err)
				report, err := Inspect(t.Context(), v.dir, api.DataQuery{Archive: archive})
				v.must(err)
				r, err := Apply(t.Context(), v.dir, "", entries(second+" z=new"), Options{})
				v.must(err)
				_, err = os.Stat(v.at("z"))
				v.must(err)
				kept := survives()
				v.apply("", second)
				if !kept || report.Written == survives() || report.Written != (len(r.Kept) > 0) {
					t.Errorf("%q, a write to %s, %q: kept %t, report %+v, result %+v", first, written, second, kept,
						report, r)
				}
			}
		}
	}
}

func TestInspectFindsOnlyTheApplicationsFiles(t *testing.T) {
	v := volume{t, t.TempDir()}
	v.apply("", "code code/a=1 data data/seed=1")
	v.writeAsApplication("data/rows")
	v.writeAsApplication("code/__pycache__/a.pyc")
	for _, subpath := range []string{"", "data", "data/rows", "code", "data/seed", "missing/below"} {
		want := strings.HasPrefix("data/rows", subpath)
		for _, since := range []time.Time{{}, time.Now().Add(time.Hour)} {
			got, err := Inspect(t.Context(), v.dir, api.DataQuery{Subpath: subpath, Since: since})
			if err != nil || got.HasFiles != want || got.Written != (want && since.IsZero()) {
				t.Errorf("%q since %s: %+v, %v", subpath, since, got, err)
			}
		}
	}
	if _, err := Inspect(t.Context(), v.dir, api.DataQuery{Subpath: ".."}); err == nil {
		t.Error("a subpath outside the volume was inspected")
	}
}

func TestDirectoryThatBecomesDataKeepsItsUploadedFiles(t *testing.T) {
	v := volume{t, t.TempDir()}
	v.apply("", "a=1 data data/seed=1")
	_, err := Apply(t.Context(), v.dir, "", entries(""), Options{Data: []string{"data"}})
	v.must(err)
	v.expect("data data/seed=1")
}
