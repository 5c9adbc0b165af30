// Settings from the environment.

package quorate

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"os"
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
// QUORATE_TLS_CERT and QUORATE_TLS_KEY. The default endpoint is that of `quorate dev`.
func ConfigFromEnv() (Config, error) {
	var failure error
	file := func(variable string) string {
		text, err := readText(variable)
		failure = cmp.Or(failure, err)
		return text
	}
	token, _, _ := strings.Cut(strings.TrimSpace(file("QUORATE_TOKEN_FILE")), "\n")
	password, _, _ := strings.Cut(file("QUORATE_PASSWORD_FILE"), "\n")
	settings, err := tlsConfig(file("QUORATE_TLS_CA"), file("QUORATE_TLS_CERT"), file("QUORATE_TLS_KEY"))
	return Config{
		Endpoints: strings.Split(cmp.Or(os.Getenv("QUORATE_ENDPOINTS"), "127.0.0.1:7400"), ","),
		Token:     strings.TrimSpace(token),
		User:      os.Getenv("QUORATE_USER"),
		Password:  password,
		TLS:       settings,
	}, cmp.Or(failure, err)
}

func tlsConfig(authority, certificate, key string) (*tls.Config, error) {
	if authority+certificate+key == "" {
		return nil, nil
	}
	config := &tls.Config{}
	if authority != "" {
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM([]byte(authority)) {
			return nil, invalid("QUORATE_TLS_CA has no certificate in PEM form", "name the nodes' authority")
		}
	}
	if certificate+key != "" {
		pair, err := tls.X509KeyPair([]byte(certificate), []byte(key))
		if err != nil {
			return nil, invalid("QUORATE_TLS_CERT and QUORATE_TLS_KEY cannot be used: "+err.Error(),
				"name a certificate and its unencrypted key, both in PEM form")
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}

// readText reads the file that a variable names: UTF-8, or UTF-16 with a byte order mark, with any line ending.
func readText(variable string) (string, error) {
	path := os.Getenv(variable)
	if path == "" {
		return "", nil
	}
	content, err := os.ReadFile(path)
	if err != nil {
		return "", invalid(variable+" cannot be read: "+err.Error(), "name a readable file")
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
		return "", invalid(variable+" names an empty file", "fill the file, or unset the variable")
	}
	return text, nil
}
