package httpproxy

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"hash/crc32"
	"io"
	"net/http"
	"strconv"
	"sync"

	"github.com/klauspost/compress/flate"
	"github.com/klauspost/compress/zstd"
)

const (
	// An encoder needs about 1 MiB, so only ownEncodersMax responses keep an encoder while they wait for a task or a
	// client. Further responses borrow an encoder for each piece of the body, and never wait while they have it.
	// That requires gzip: separate pieces of zstd would be frames, and many clients stop after the first frame.
	ownEncodersMax, borrowedEncodersMax = 64, 16
	// zstdWindow is far below the 8 MiB that browsers accept (RFC 9659).
	zstdWindow = 256 << 10
	// The output of gzipLevel is a few percent larger than that of the slower default level.
	gzipLevel = 4
	// gzipHeader has no file name and no time (RFC 1952, 2.3).
	gzipHeader = "\x1f\x8b\x08\x00\x00\x00\x00\x00\x00\xff"
	// sendBytes is how much compressed data is collected while the task keeps sending.
	sendBytes = 32 << 10
)

type encoder interface {
	io.WriteCloser
	Flush() error
	Reset(to io.Writer)
}

// coding is a content coding with its unused encoders.
type coding struct {
	name   string
	unused sync.Pool
}

var (
	gzipCoding = &coding{"gzip", sync.Pool{New: func() any {
		w, _ := flate.NewWriter(nil, gzipLevel) // the level is valid
		return w
	}}}
	zstdCoding = &coding{"zstd", sync.Pool{New: func() any {
		w, _ := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(zstdWindow),
			zstd.WithEncoderConcurrency(1), zstd.WithLowerEncoderMem(true), zstd.WithZeroFrames(true)) // all are valid
		return w
	}}}
	compressedBuffers = sync.Pool{New: func() any { return new(bytes.Buffer) }}
)

func (c *coding) encoderFor(out io.Writer) encoder {
	e, _ := c.unused.Get().(encoder)
	e.Reset(out)
	return e
}

// compressor compresses one response. It sends the headers with the first data, or when the task pauses, so a body that
// has already arrived needs one write and keeps a Content-Length.
type compressor struct {
	x        *exchange
	response *http.Response
	coding   *coding
	// own is nil if the response borrows encoders. Encoders write to out, so that they never wait for the client.
	own encoder
	out *bytes.Buffer
	// size and checksum describe the uncompressed data.
	size     int64
	checksum uint32
	// unflushed is set while own contains data.
	unflushed, headersSent bool
	err                    error
}

// sendResponse sends the headers and the body.
func (x *exchange) sendResponse(response *http.Response) error {
	if x.spec.Options.Compress {
		if c := x.newCompressor(response); c != nil {
			return c.copyBody()
		}
	}
	x.WriteHeader(response.StatusCode)
	return x.copyBody(response)
}

// newCompressor returns nil if there is nothing to compress. Otherwise, the caller must call copyBody.
func (x *exchange) newCompressor(response *http.Response) *compressor {
	preferred, acceptsGzip := x.negotiate(response)
	if preferred == nil {
		return nil
	}
	if x.request.Method == http.MethodHead {
		preferred.announce(x.Header())
		return nil
	}
	c := &compressor{x: x, response: response, coding: gzipCoding}
	select {
	case x.server.ownEncoders <- struct{}{}:
		c.out, _ = compressedBuffers.Get().(*bytes.Buffer)
		c.out.Reset()
		c.coding, c.own = preferred, preferred.encoderFor(c.out)
	default:
		if !acceptsGzip {
			return nil
		}
		c.out = new(bytes.Buffer) // a used buffer can be much larger than a piece
	}
	if c.coding == gzipCoding {
		c.out.WriteString(gzipHeader)
	}
	return c
}

func (c *compressor) copyBody() error {
	buf, _ := copyBuffers.Get().(*buffer)
	c.x.compressor = c
	defer func() {
		c.x.compressor = nil
		c.releaseEncoder()
		compressedBuffers.Put(c.out)
		copyBuffers.Put(buf)
	}()
	_, flushesItself := c.response.Body.(*http1Body)
	for c.err == nil {
		if !flushesItself && c.size != c.response.ContentLength {
			c.flush()
		}
		n, err := c.response.Body.Read(buf[:])
		last := err == io.EOF //nolint:errorlint // readers return io.EOF itself
		if last && !c.headersSent && c.size == 0 && n < compressMin {
			c.x.WriteHeader(c.response.StatusCode)
			_, err = c.x.Write(buf[:n])
			return err
		}
		c.encode(buf[:n], last)
		switch {
		case last:
			c.releaseEncoder()
			c.send(true)
			return c.err
		case err != nil:
			c.flush() // the missing end of the compressed stream also shows that the body is incomplete
			return err
		case c.own == nil || c.out.Len() >= sendBytes:
			c.send(false)
		}
	}
	return c.err
}

func (c *compressor) releaseEncoder() {
	if c.own != nil {
		c.coding.unused.Put(c.own)
		c.own = nil
		<-c.x.server.ownEncoders
	}
}

// encode compresses a piece of the body. A flushed DEFLATE block ends at a byte, so any encoder can continue after it.
func (c *compressor) encode(piece []byte, last bool) {
	e := c.own
	if e == nil {
		c.x.server.borrowedEncoders <- struct{}{}
		e = c.coding.encoderFor(c.out)
		defer func() {
			c.coding.unused.Put(e)
			<-c.x.server.borrowedEncoders
		}()
	}
	_, err := e.Write(piece)
	switch {
	case err != nil:
	case last:
		err = e.Close()
	case c.own == nil:
		err = e.Flush()
	default:
		c.unflushed = true
	}
	c.size, c.err = c.size+int64(len(piece)), cmp.Or(c.err, err)
	if c.coding != gzipCoding {
		return
	}
	c.checksum = crc32.Update(c.checksum, crc32.IEEETable, piece)
	if last {
		trailer := binary.LittleEndian.AppendUint32(c.out.AvailableBuffer(), c.checksum)
		c.out.Write(binary.LittleEndian.AppendUint32(trailer, uint32(c.size)))
	}
}

func (c *compressor) send(last bool) {
	if !c.headersSent {
		c.headersSent = true
		c.coding.announce(c.x.Header())
		if last && c.err == nil && len(c.response.Trailer) == 0 {
			c.x.Header().Set("Content-Length", strconv.Itoa(c.out.Len()))
		}
		c.x.WriteHeader(c.response.StatusCode)
	}
	if c.err == nil {
		_, c.err = c.out.WriteTo(c.x)
	}
}

// flush lets the client decode everything that the task has sent.
func (c *compressor) flush() {
	if c.unflushed {
		c.unflushed, c.err = false, cmp.Or(c.err, c.own.Flush())
	}
	c.send(false)
	c.x.flush()
}
