package wire

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/common"
)

// lingerTimeout limits how long the rest of a rejected upload is read.
const lingerTimeout = 2 * time.Second

// rejectUpload sends an error to a client that may still be streaming its request. If the connection were closed at
// once, the client would report a broken pipe instead of the error. So the response is completed first, and the request
// is discarded until the client closes the connection.
func rejectUpload(w http.ResponseWriter, r *http.Request, cause error) {
	control := http.NewResponseController(w)
	body, err := json.Marshal(common.ErrorResponse{Message: shorten(cause.Error())})
	if errors.Join(err, control.EnableFullDuplex(), control.SetReadDeadline(time.Now().Add(lingerTimeout))) != nil {
		WriteError(w, cause)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	w.Header().Set("Connection", "close")
	w.WriteHeader(StatusOf(cause))
	if _, err := w.Write(body); err == nil && control.Flush() == nil {
		_, _ = io.Copy(io.Discard, r.Body) // it ends with an error when the client leaves or the time is up
	}
}
