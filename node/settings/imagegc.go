package settings

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/docker/go-units"

	"shoal/internal/input"
)

// ImageGC says when a node removes images that nothing needs.
type ImageGC struct {
	Enabled bool
	// MaxUnusedAge is how long an image stays after its last use, 0 for no limit. For MinUnusedAge it stays also when
	// space is short.
	MaxUnusedAge, MinUnusedAge time.Duration
	// MinFreeBytes and MinFreePercent say how much of the images' file system is to be free. One of them is 0.
	MinFreeBytes   int64
	MinFreePercent float64
	Local          LocalImages
}

// LocalImages says which of the images that were loaded, built, committed or tagged on the node may be removed.
type LocalImages string

// The values of local-images.
const (
	KeepLocal      LocalImages = "keep"
	RemoveUntagged LocalImages = "remove-untagged"
	RemoveLocal    LocalImages = "remove"
)

// defaultImageGC is for the keys that a file leaves out.
var defaultImageGC = ImageGC{
	Enabled: true, MaxUnusedAge: 30 * 24 * time.Hour, MinUnusedAge: 10 * time.Minute, MinFreePercent: 10,
	Local: KeepLocal,
}

// ImageGC returns the settings of image-gc, with their defaults.
func (r Reloadable) ImageGC() ImageGC {
	if r.imageGC == nil {
		return defaultImageGC
	}
	return *r.imageGC
}

// MinFree returns how many bytes are to be free on a file system of size bytes.
func (g ImageGC) MinFree(size int64) int64 {
	return g.MinFreeBytes + int64(float64(size)*g.MinFreePercent/100)
}

func setImageGC(s *Settings, values map[string]json.RawMessage) error {
	g := defaultImageGC
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if err := g.set(key, values[key]); err != nil {
			return fmt.Errorf("%s: %w", key, err)
		}
	}
	s.imageGC = &g
	return nil
}

func (g *ImageGC) set(key string, raw json.RawMessage) (err error) {
	var value string
	if json.Unmarshal(raw, &value) != nil { // true, false or a number
		value = string(raw)
	}
	switch key {
	case "enabled":
		if g.Enabled, err = strconv.ParseBool(value); err != nil {
			return fmt.Errorf("invalid value %q: use true or false", value)
		}
	case "max-unused-age":
		g.MaxUnusedAge, err = parseAge(value)
	case "min-unused-age":
		g.MinUnusedAge, err = parseAge(value)
	case "min-free-space":
		g.MinFreeBytes, g.MinFreePercent, err = parseSpace(value)
	case "local-images":
		g.Local = LocalImages(value)
		if !slices.Contains([]LocalImages{KeepLocal, RemoveUntagged, RemoveLocal}, g.Local) {
			return fmt.Errorf("invalid value %q: use %s, %s or %s", value, KeepLocal, RemoveUntagged, RemoveLocal)
		}
	default:
		return fmt.Errorf("unknown key: use enabled, max-unused-age, min-unused-age, min-free-space or local-images")
	}
	return err
}

// parseAge reads a duration of Go, or a number of days.
func parseAge(text string) (time.Duration, error) {
	age, err := input.ParseDuration(text)
	if err != nil || age < 0 {
		return 0, fmt.Errorf("invalid age %q: use a duration such as 30d, 12h or 10m", text)
	}
	return age, nil
}

// parseSpace reads a size, or a share of the file system.
func parseSpace(text string) (bytes int64, percent float64, err error) {
	if number, isShare := strings.CutSuffix(text, "%"); isShare {
		percent, err = strconv.ParseFloat(strings.TrimSpace(number), 64)
	} else {
		bytes, err = units.RAMInBytes(text)
	}
	if inRange := percent >= 0 && percent <= 100 && bytes >= 0; err != nil || !inRange {
		return 0, 0, fmt.Errorf("invalid value %q: use a size or a percentage, such as 20GB or 10%%", text)
	}
	return bytes, percent, nil
}
