package tepui.mesos;

import java.io.BufferedInputStream;
import java.io.ByteArrayOutputStream;
import java.io.Closeable;
import java.io.EOFException;
import java.io.IOException;
import java.io.InputStream;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.net.SocketTimeoutException;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.TreeMap;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLSocket;

/**
 * One HTTP/1.1 connection, as much of it as Mesos' v1 API needs: GET, POST, and answers that
 * are read as text or as records. The JDK's own client can't be closed while another thread reads from it.
 */
public final class Http implements Closeable {
    private static final int CONNECT_MS = 5_000;
    /** Of a line of a head, and of an answer that is read as a whole, bytes. */
    private static final int LONGEST_LINE = 64 << 10, LONGEST_ANSWER = 64 << 20;

    final URI to;
    private final Socket socket;
    private final InputStream in;
    private final Map<String, String> headers = new TreeMap<>(String.CASE_INSENSITIVE_ORDER);
    private boolean chunked;
    private long left; // bytes that the body, or its current chunk, still has

    public Http(URI to) throws IOException {
        this.to = to;
        Socket plain = new Socket();
        try {
            plain.connect(new InetSocketAddress(to.getHost(), to.getPort()), CONNECT_MS);
            plain.setTcpNoDelay(true);
            socket = to.getScheme().equals("https") ? secure(plain) : plain;
            in = new BufferedInputStream(socket.getInputStream(), 1 << 16);
        } catch (IOException | RuntimeException e) {
            plain.close();
            throw e;
        }
    }

    private Socket secure(Socket plain) throws IOException {
        SSLSocket s = (SSLSocket) Tls.sockets().createSocket(plain, to.getHost(), to.getPort(), true);
        SSLParameters p = s.getSSLParameters();
        p.setEndpointIdentificationAlgorithm("HTTPS");
        s.setSSLParameters(p);
        return s;
    }

    /** How long a read may wait; 0 is for ever. */
    public void patience(int ms) throws IOException {
        socket.setSoTimeout(ms);
    }

    public int get(String path) throws IOException {
        return ask("GET", path, new byte[0]);
    }

    /** Sends a request (headers are given as "Name: value", null ones are left out) and returns the answer's status. */
    public int post(String path, byte[] body, String... with) throws IOException {
        return ask("POST", path, body, with);
    }

    private int ask(String method, String path, byte[] body, String... with) throws IOException {
        StringBuilder head = new StringBuilder(method + " " + path + " HTTP/1.1\r\nHost: " + to.getRawAuthority() + "\r\n");
        for (String h : with) {
            if (h != null) {
                head.append(h).append("\r\n");
            }
        }
        head.append("Content-Length: ").append(body.length).append("\r\n\r\n");
        ByteArrayOutputStream all = new ByteArrayOutputStream();
        all.write(head.toString().getBytes(StandardCharsets.ISO_8859_1));
        all.write(body);
        all.writeTo(socket.getOutputStream());

        int status;
        do {
            String[] first = line().split(" ", 3);
            if (first.length < 2 || !first[0].startsWith("HTTP/1.")) {
                throw new IOException("invalid HTTP response from " + to);
            }
            status = Integer.parseInt(first[1]);
            headers.clear();
            for (String h = line(); !h.isEmpty(); h = line()) {
                int colon = h.indexOf(':');
                headers.put(h.substring(0, Math.max(colon, 0)), h.substring(colon + 1).trim());
            }
        } while (status / 100 == 1);
        chunked = "chunked".equalsIgnoreCase(headers.get("Transfer-Encoding"));
        String length = headers.get("Content-Length");
        left = chunked || status == 204 ? 0 : length == null ? Long.MAX_VALUE : Long.parseLong(length);
        return status;
    }

    public String header(String name) {
        return headers.get(name);
    }

    /** The rest of the answer. */
    public String text() throws IOException {
        return new String(rest(), StandardCharsets.UTF_8).trim();
    }

    public byte[] rest() throws IOException {
        ByteArrayOutputStream all = new ByteArrayOutputStream();
        byte[] some = new byte[4096];
        for (int n; (n = read(some, 0, some.length)) >= 0; ) {
            all.write(some, 0, n);
            if (all.size() > LONGEST_ANSWER) {
                throw new IOException("the response from " + to + " is too large");
            }
        }
        return all.toByteArray();
    }

    /** The next record ("LENGTH\nBYTES") of a stream, null at its end. */
    public byte[] record() throws IOException {
        byte[] one = new byte[1];
        int length = 0;
        for (int digits = 0; ; digits++) {
            if (read(one, 0, 1) < 0) {
                return null;
            }
            if (one[0] == '\n') {
                break;
            }
            if (one[0] < '0' || one[0] > '9' || digits == 9) {
                throw new IOException("the stream from " + to + " is not valid RecordIO");
            }
            length = length * 10 + one[0] - '0';
        }
        byte[] record = new byte[length];
        for (int at = 0, n; at < length; at += n) {
            n = read(record, at, length - at);
            if (n < 0) {
                throw new EOFException("the stream ended in the middle of a record");
            }
        }
        return record;
    }

    /** Whether the other side has kept the idle connection open. */
    public boolean alive() {
        try {
            int before = socket.getSoTimeout();
            socket.setSoTimeout(1);
            try {
                in.read();
                return false; // closed, or something nobody asked for
            } catch (SocketTimeoutException quiet) {
                socket.setSoTimeout(before);
                return true;
            }
        } catch (IOException e) {
            return false;
        }
    }

    @Override
    public void close() {
        try {
            socket.close();
        } catch (IOException e) {
            // it is gone either way
        }
    }

    private int read(byte[] to, int at, int most) throws IOException {
        if (left == 0 && chunked) {
            left = Long.parseLong(line().split(";")[0].trim(), 16);
            if (left == 0) {
                chunked = false;
                while (!line().isEmpty()) { // trailers
                }
            }
        }
        if (left == 0) {
            return -1;
        }
        int n = in.read(to, at, (int) Math.min(most, left));
        if (n < 0) {
            if (left > Long.MAX_VALUE / 2) { // a body without a length ends with the connection
                return -1;
            }
            throw new EOFException("the connection to " + this.to + " was closed");
        }
        left -= n;
        if (left == 0 && chunked) {
            line();
        }
        return n;
    }

    private String line() throws IOException {
        StringBuilder s = new StringBuilder();
        for (int c; (c = in.read()) != '\n'; ) {
            if (c < 0) {
                throw new EOFException("the connection to " + to + " was closed");
            }
            if (s.length() == LONGEST_LINE) {
                throw new IOException("a line in the response from " + to + " is too long");
            }
            if (c != '\r') {
                s.append((char) c);
            }
        }
        return s.toString();
    }
}
