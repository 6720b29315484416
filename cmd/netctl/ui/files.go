package ui

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"crypto/sha256"
	"embed"
	"fmt"
	"html"
	"net/http"
	"path"
	"strings"
	"sync"
	"time"
)

//go:embed web/dist
var dist embed.FS

// mediaTypes does not ask the system: the registry of Windows often calls a script text/plain.
var mediaTypes = map[string]string{
	".html": "text/html; charset=utf-8", ".js": "text/javascript; charset=utf-8", ".css": "text/css; charset=utf-8",
	".svg": "image/svg+xml", ".png": "image/png", ".ico": "image/x-icon", ".woff2": "font/woff2",
	".txt": "text/plain; charset=utf-8",
}

// file is a file of the page, ready to be sent.
type file struct {
	plain, zipped []byte
	digest        [sha256.Size]byte
}

// files has each file that was asked for, by name. Other commands of netctl should not wait for the compression.
var files sync.Map

func fileOf(name string) (file, error) {
	if f, has := files.Load(name); has {
		return f.(file), nil
	}
	plain, err := dist.ReadFile("web/dist/" + name)
	if err != nil {
		return file{}, err
	}
	var zipped bytes.Buffer
	z := gzip.NewWriter(&zipped)
	_, err = z.Write(plain)
	if err := cmp.Or(err, z.Close()); err != nil {
		return file{}, err
	}
	f := file{plain, zipped.Bytes(), sha256.Sum256(plain)}
	files.Store(name, f)
	return f, nil
}

func serveFile(w http.ResponseWriter, r *http.Request) {
	name := cmp.Or(strings.TrimPrefix(r.URL.Path, "/"), "index.html")
	f, err := fileOf(name)
	if err != nil || r.Method != http.MethodGet && r.Method != http.MethodHead {
		writeNotice(w, http.StatusNotFound, notice{Text: "page not found", Link: "Go to the home page"})
		return
	}
	h, content, form := w.Header(), f.plain, "plain"
	if strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		content, form = f.zipped, "gzip"
		h.Set("Content-Encoding", form)
	}
	h.Set("Content-Type", cmp.Or(mediaTypes[path.Ext(name)], "application/octet-stream"))
	h.Set("Content-Security-Policy", pagePolicy)
	h.Set("Cache-Control", "private, no-cache")
	h.Set("Vary", "Accept-Encoding")
	h.Set("ETag", fmt.Sprintf(`"%x-%s"`, f.digest[:12], form))
	http.ServeContent(w, r, name, time.Time{}, bytes.NewReader(content))
}

// notice is a plain page. It does without html/template, which makes the linker keep every method of netctl.
type notice struct {
	// Text is worded as an error is. Link is the text of a link to the first page.
	Text, Link string
	// Next is where the browser goes at once.
	Next string
}

func (n notice) html() string {
	page := `<!doctype html><html lang="en"><meta charset="utf-8"><title>Shoal</title>` +
		`<meta name="viewport" content="width=device-width"><meta name="color-scheme" content="light dark">`
	if n.Next != "" {
		page += `<meta http-equiv="refresh" content="0; url=` + html.EscapeString(n.Next) + `">`
	}
	page += `<body style="font: 1.1rem/1.5 system-ui; max-width: 36rem; margin: 20vh auto; padding: 1rem"><p>` +
		html.EscapeString(strings.ToUpper(n.Text[:1])+n.Text[1:]) + ".</p>"
	if n.Link != "" {
		page += `<p><a href="/">` + html.EscapeString(n.Link) + "</a></p>"
	}
	return page
}

func writeNotice(w http.ResponseWriter, status int, n notice) {
	w.Header().Set("Content-Type", mediaTypes[".html"])
	w.Header().Set("Content-Security-Policy", pagePolicy)
	w.WriteHeader(status)
	fmt.Fprintln(w, n.html())
}
