package tepui.mesos;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Paths;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.Base64;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import javax.net.ssl.KeyManager;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocketFactory;
import javax.net.ssl.TrustManagerFactory;

/**
 * How masters that speak TLS are known, and what is shown to them: from files in PEM, as masters have them
 * ({@link Settings#tlsFile}), or without these from Java's own properties. Files are read for each connection, so that new
 * ones count.
 */
final class Tls {
    private static final Pattern KEY = Pattern.compile("-----BEGIN PRIVATE KEY-----([^-]+)-----END PRIVATE KEY-----");
    private static final char[] NO_PASSWORD = {};

    private Tls() { }

    static SSLSocketFactory sockets() throws IOException {
        String authorities = Settings.tlsFile("ca"), own = Settings.tlsFile("cert"), key = Settings.tlsFile("key");
        if (own.isEmpty() != key.isEmpty()) {
            throw new IOException("tepui.tls_cert_file and tepui.tls_key_file must be set together");
        }
        if (authorities.isEmpty() && own.isEmpty()) {
            return (SSLSocketFactory) SSLSocketFactory.getDefault();
        }
        try {
            SSLContext context = SSLContext.getInstance("TLS");
            TrustManagerFactory trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
            trust.init(authorities.isEmpty() ? null : trusted(authorities)); // null stands for Java's own
            context.init(own.isEmpty() ? null : shown(own, key), trust.getTrustManagers(), null);
            return context.getSocketFactory();
        } catch (GeneralSecurityException e) {
            throw new IOException("cannot initialize TLS from the configured files: " + e.getMessage(), e);
        }
    }

    private static KeyStore trusted(String authorities) throws IOException, GeneralSecurityException {
        KeyStore trusted = empty();
        for (Certificate one : certificates("tepui.tls_ca_file", authorities)) {
            trusted.setCertificateEntry("authority " + trusted.size(), one);
        }
        return trusted;
    }

    private static KeyManager[] shown(String own, String key) throws IOException, GeneralSecurityException {
        Certificate[] chain = certificates("tepui.tls_cert_file", own);
        Matcher pem = KEY.matcher(new String(read("tepui.tls_key_file", key), StandardCharsets.ISO_8859_1));
        if (!pem.find()) {
            throw new IOException("tepui.tls_key_file: " + key
                    + " has no \"BEGIN PRIVATE KEY\"; convert the key with openssl pkcs8 -topk8 -nocrypt");
        }
        PrivateKey secret = KeyFactory.getInstance(chain[0].getPublicKey().getAlgorithm())
                .generatePrivate(new PKCS8EncodedKeySpec(Base64.getMimeDecoder().decode(pem.group(1))));
        KeyStore store = empty();
        store.setKeyEntry("own", secret, NO_PASSWORD, chain);
        KeyManagerFactory keys = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
        keys.init(store, NO_PASSWORD);
        return keys.getKeyManagers();
    }

    private static Certificate[] certificates(String setting, String file) throws IOException, GeneralSecurityException {
        Certificate[] all = CertificateFactory.getInstance("X.509")
                .generateCertificates(new ByteArrayInputStream(read(setting, file))).toArray(new Certificate[0]);
        if (all.length == 0) {
            throw new IOException(setting + ": " + file + " contains no PEM certificate");
        }
        return all;
    }

    private static byte[] read(String setting, String file) throws IOException {
        try {
            return Files.readAllBytes(Paths.get(file));
        } catch (IOException e) {
            throw new IOException(setting + " cannot be read: " + e, e);
        }
    }

    private static KeyStore empty() throws IOException, GeneralSecurityException {
        KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
        store.load(null, null);
        return store;
    }
}
