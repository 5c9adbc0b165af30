// Settings from the environment.

package quorate

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"unicode/utf16"
)

// FromEnv returns a client with the settings of [ConfigFromEnv].
func FromEnv() (*Client, error) {
	config, err := ConfigFromEnv()
	if err != nil {
		return nil, err
	}
	return New(config)
}

// ConfigFromEnv reads QUORATE_ENDPOINTS, QUORATE_TOKEN_FILE, QUORATE_USER, QUORATE_PASSWORD_FILE, QUORATE_TLS_CA,
// QUORATE_TLS_CERT, QUORATE_TLS_KEY and QUORATE_ZONE. The default endpoint is that of `quorate dev`.
//
// The client uses a renewed file within a second, unless the program has replaced the file's value in the Config.
func ConfigFromEnv() (Config, error) {
	config := Config{
		Endpoints: strings.Split(cmp.Or(os.Getenv("QUORATE_ENDPOINTS"), "127.0.0.1:7400"), ","),
		User:      os.Getenv("QUORATE_USER"),
		Zone:      os.Getenv("QUORATE_ZONE"),
		files: credentialFiles{
			token: fileOf("QUORATE_TOKEN_FILE"), password: fileOf("QUORATE_PASSWORD_FILE"),
			authority: fileOf("QUORATE_TLS_CA"), certificate: fileOf("QUORATE_TLS_CERT"), key: fileOf("QUORATE_TLS_KEY"),
		},
	}
	err := cmp.Or(config.readLogin(), config.files.readTLS())
	if config.files.roots != nil || config.files.pair != nil {
		config.TLS = &tls.Config{}
		config.files.applyTLS(config.TLS, credentialFiles{})
	}
	return config, err
}

// credentialFiles has the files of a Config, and the certificates that they had last.
type credentialFiles struct {
	token, password, authority, certificate, key textFile

	roots *x509.CertPool
	pair  *tls.Certificate
}

// readLogin sets the token and the password, if they have files.
func (c *Config) readLogin() error {
	err := cmp.Or(c.files.token.read(), c.files.password.read())
	token, password := c.files.login()
	c.Token, c.Password = cmp.Or(token, c.Token), cmp.Or(password, c.Password)
	return err
}

func (f *credentialFiles) login() (token, password string) {
	token, _, _ = strings.Cut(strings.TrimSpace(f.token.text()), "\n")
	password, _, _ = strings.Cut(f.password.text(), "\n")
	return strings.TrimSpace(token), password
}

// readTLS parses the files that have changed.
func (f *credentialFiles) readTLS() error {
	before := *f
	if err := cmp.Or(f.authority.read(), f.certificate.read(), f.key.read()); err != nil {
		return err
	}
	if f.authority != before.authority {
		if f.roots = x509.NewCertPool(); !f.roots.AppendCertsFromPEM([]byte(f.authority.text())) {
			return invalid("QUORATE_TLS_CA has no certificate in PEM form", "name the nodes' authority")
		}
	}
	if f.certificate != before.certificate || f.key != before.key {
		pair, err := tls.X509KeyPair([]byte(f.certificate.text()), []byte(f.key.text()))
		if err != nil {
			return invalid("QUORATE_TLS_CERT and QUORATE_TLS_KEY cannot be used: "+err.Error(),
				"name a certificate and its unencrypted key, both in PEM form")
		}
		f.pair = &pair
	}
	return nil
}

func (f *credentialFiles) applyTLS(config *tls.Config, before credentialFiles) {
	if f.roots != before.roots {
		config.RootCAs = f.roots
	}
	if f.pair != before.pair {
		config.Certificates = []tls.Certificate{*f.pair}
	}
}

// dropReplaced forgets the files whose values the program has replaced.
func (f *credentialFiles) dropReplaced(c Config) {
	token, password := f.login()
	if c.Token != token {
		f.token = textFile{}
	}
	if c.Password != password {
		f.password = textFile{}
	}
	if c.TLS == nil || c.TLS.RootCAs != f.roots {
		f.authority = textFile{}
	}
	if c.TLS == nil || f.pair == nil || !reflect.DeepEqual(c.TLS.Certificates, []tls.Certificate{*f.pair}) {
		f.certificate, f.key = textFile{}, textFile{}
	}
}

// textFile is the file that a variable names, if any.
type textFile struct {
	variable, path string
	// content is a pointer, so that a printed Config shows no private key. It changes only with the text.
	content *string
}

func fileOf(variable string) textFile {
	path := os.Getenv(variable)
	if absolute, err := filepath.Abs(path); path != "" && err == nil {
		path = absolute
	}
	return textFile{variable: variable, path: path}
}

func (f *textFile) text() string { return *cmp.Or(f.content, new(string)) }

// read accepts UTF-8, or UTF-16 with a byte order mark, with any line ending.
func (f *textFile) read() error {
	// A second read of a pipe could block.
	if info, err := os.Stat(f.path); f.path == "" || f.content != nil && err == nil && !info.Mode().IsRegular() {
		return nil
	}
	content, err := os.ReadFile(f.path)
	if err != nil {
		return invalid(f.variable+" cannot be read: "+err.Error(), "name a readable file")
	}
	text := string(content)
	for _, order := range []binary.ByteOrder{binary.LittleEndian, binary.BigEndian} {
		if len(content) >= 2 && order.Uint16(content) == '\ufeff' {
			units := make([]uint16, len(content)/2)
			for i := range units {
				units[i] = order.Uint16(content[2*i:])
			}
			text = string(utf16.Decode(units))
		}
	}
	text = strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(strings.TrimPrefix(text, "\ufeff"))
	if strings.TrimSpace(text) == "" {
		return invalid(f.variable+" names an empty file", "fill the file, or unset the variable")
	}
	if text != f.text() {
		f.content = &text
	}
	return nil
}
