package images

import (
	"context"
	"fmt"
	"io"
	"testing"

	"shoal/node/runtime"
)

// hookedRuntime calls duringPull once, while a pull waits for the registry.
type hookedRuntime struct {
	runtime.Runtime
	duringPull func()
}

func (r *hookedRuntime) Pull(ctx context.Context, ref, auth string, progress io.Writer) (runtime.Image, error) {
	if hook := r.duringPull; hook != nil {
		r.duringPull = nil
		hook()
	}
	return r.Runtime.Pull(ctx, ref, auth, progress)
}

// Whether a pull uses other nodes depends on the images that the node has when the pull starts. Otherwise, one of two
// concurrent docker run commands could fail because the other has fetched their image.
func TestPullWhileTheImageArrives(t *testing.T) {
	arrivals := map[string]func(*node) error{
		"pull": func(n *node) error {
			_, err := n.Pull(t.Context(), web, "", io.Discard)
			return err
		},
		"task": func(n *node) error {
			_, err := n.EnsureImage(t.Context(), web, "")
			return err
		},
		"load": func(n *node) error {
			n.load("shop/web:1", "a", 10)
			return nil
		},
		"load of another image": func(n *node) error {
			n.load("shop/web:1", "b", 10)
			return nil
		},
	}
	for name, arrival := range arrivals {
		for _, isConcurrent := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, concurrent %t", name, isConcurrent), func(t *testing.T) {
				c := newCluster(t, 2)
				c.nodes[0].load("shop/web:1", "a", 10)
				n := c.nodes[1]
				var arrived runtime.Image
				arrive := func() {
					err := arrival(n)
					if err == nil {
						arrived, err = n.runtime.Image(t.Context(), web)
					}
					if err != nil {
						t.Fatal(err)
					}
				}
				if isConcurrent {
					n.Runtime = &hookedRuntime{n.runtime, arrive}
				} else {
					arrive()
				}
				got, err := n.Pull(t.Context(), web, "", io.Discard)
				if (err == nil) != isConcurrent || err == nil && got.Digest != arrived.Digest {
					t.Errorf("pulled %q, while %s arrived: %v", got.Digest, arrived.Digest, err)
				}
				if now, err := n.runtime.Image(t.Context(), web); err != nil || now.Digest != arrived.Digest {
					t.Errorf("the pull replaced %s with %s: %v", arrived.Digest, now.Digest, err)
				}
			})
		}
	}
}
