package wire

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"mime"
	"net/http"
	"reflect"

	"shoal/control/api"
	"shoal/control/api/validate"
)

// maxBody is the maximum size of a JSON body, in bytes. It is several times the largest object that a Raft entry
// should carry.
const maxBody = 4 << 20

// ReadJSON decodes the body of a request into v: one JSON value of at most
// maxBody bytes with the content type application/json. Fields that v does not
// have are ignored, because older and newer clients send such. As in Docker,
// a missing body is as good as {}.
func ReadJSON(r *http.Request, v any) error {
	if r.ContentLength == 0 {
		return nil
	}
	if err := checkContentType(r); err != nil {
		return err
	}
	body := http.MaxBytesReader(nil, r.Body, maxBody)
	dec := json.NewDecoder(body)
	if err := dec.Decode(v); err != nil {
		return bodyError(err)
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return api.Errorf(api.Invalid, "unexpected content after JSON")
	}
	return validate.Nulls(v)
}

func checkContentType(r *http.Request) error {
	header := r.Header.Get("Content-Type")
	kind, _, err := mime.ParseMediaType(header)
	if err != nil {
		return api.Errorf(api.Invalid, "malformed Content-Type header (%s): %w", header, err)
	}
	if kind != "application/json" {
		return api.Errorf(api.Invalid, "unsupported Content-Type header (%s): must be 'application/json'", header)
	}
	return nil
}

func bodyError(err error) error {
	var tooLong *http.MaxBytesError
	var mistyped *json.UnmarshalTypeError
	switch {
	case errors.As(err, &mistyped):
		return api.Errorf(api.Invalid, "invalid JSON: %s cannot be of type %s",
			cmp.Or(mistyped.Field, "the request body"), mistyped.Value)
	case errors.As(err, &tooLong):
		return Statusf(http.StatusRequestEntityTooLarge, "request body is larger than %d bytes", tooLong.Limit)
	case errors.Is(err, io.EOF):
		return api.Errorf(api.Invalid, "invalid JSON: got EOF while reading request body")
	}
	return api.Errorf(api.Invalid, "invalid JSON: %w", err)
}

// WriteJSON answers with the status and v as JSON. An error means that v does
// not marshal or that the client is gone.
func WriteJSON(w http.ResponseWriter, code int, v any) error {
	return writeJSON(w, code, v)
}

func writeJSON(w http.ResponseWriter, code int, v any) error {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	enc := json.NewEncoder(w)
	enc.SetEscapeHTML(false)
	if list := reflect.ValueOf(v); list.Kind() == reflect.Slice && list.Len() > 0 {
		return writeList(w, list)
	}
	return enc.Encode(v)
}

// writeList writes one element after the other, because a list of all tasks of a cluster may be too long to be
// encoded at once. The output is the same as for the whole list.
func writeList(w io.Writer, list reflect.Value) error {
	before := "["
	for i := range list.Len() {
		entry := bytes.NewBufferString(before)
		enc := json.NewEncoder(entry)
		enc.SetEscapeHTML(false)
		if err := enc.Encode(list.Index(i).Interface()); err != nil {
			return err
		}
		if _, err := w.Write(bytes.TrimSuffix(entry.Bytes(), []byte("\n"))); err != nil {
			return err
		}
		before = ","
	}
	_, err := io.WriteString(w, "]\n")
	return err
}
