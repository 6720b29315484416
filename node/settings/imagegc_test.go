package settings

import (
	"strings"
	"testing"
	"time"
)

func TestImageGC(t *testing.T) {
	const day = 24 * time.Hour
	for file, want := range map[string]ImageGC{
		`{}`:                               {true, 30 * day, 10 * time.Minute, 0, 10, KeepLocal},
		`{"image-gc": {"enabled": false}}`: {false, 30 * day, 10 * time.Minute, 0, 10, KeepLocal},
		`{"image-gc": {"max-unused-age": "7d", "min-free-space": "2GB", "local-images": "remove"}}`: {
			true, 7 * day, 10 * time.Minute, 2 << 30, 0, RemoveLocal},
		`{"image-gc": {"max-unused-age": 0, "min-unused-age": "1h", "min-free-space": "2.5%"}}`: {
			true, 0, time.Hour, 0, 2.5, KeepLocal},
	} {
		s, err := Parse([]byte(file))
		if err != nil || s.ImageGC() != want || len(new(Settings).NeedRestart(&s)) > 0 {
			t.Errorf("%s: %+v, %v", file, s.ImageGC(), err)
		}
	}
	for values, want := range map[string]string{
		`"max-unused-age": 30`:     `image-gc: max-unused-age: invalid age "30"`,
		`"min-unused-age": "-1h"`:  `invalid age "-1h"`,
		`"min-free-space": "120%"`: `"120%": use a size or a percentage`,
		`"min-free-space": "NaN%"`: `"NaN%": use a size or a percentage`,
		`"min-free-space": "much"`: `"much": use a size or a percentage`,
		`"local-images": true`:     "use keep, remove-untagged or remove",
		`"enabled": "off"`:         "use true or false",
		`"maxAge": "1h"`:           "maxAge: unknown key: use enabled, max-unused-age",
	} {
		_, err := Parse([]byte(`{"image-gc": {` + values + `}}`))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", values, err, want)
		}
	}
}
