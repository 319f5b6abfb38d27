package org.apache.mesos;

import java.io.IOException;
import java.net.SocketTimeoutException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import tepui.mesos.MasterLog;
import tepui.mesos.StateService;

/**
 * Mesos' replicated log, kept by the masters ({@code tepui.master}) in the place of replicas in each process. Those
 * that would have met at a znode share a log, and so do those of the same path where none is named. An entry has
 * 1 MiB at most.
 */
public class Log {
    private static final long TIMEOUT_MS = 30_000;

    private final MasterLog log;

    public Log(int quorum, String path, Set<String> pids) {
        log = new MasterLog(new StateService(), path);
    }

    public Log(int quorum, String path, String servers, long timeout, TimeUnit unit, String znode) {
        log = new MasterLog(new StateService(), znode);
    }

    public Log(int quorum, String path, String servers, long timeout, TimeUnit unit, String znode, String scheme,
               byte[] credentials) {
        this(quorum, path, servers, timeout, unit, znode);
    }

    /** The position whose {@link Position#identity} this is. */
    public Position position(byte[] identity) {
        return new Position(ByteBuffer.wrap(identity).getLong());
    }

    /** Where an entry is. */
    public static class Position implements Comparable<Position> {
        private final long value;

        public Position(long value) {
            this.value = value;
        }

        @Override
        public int compareTo(Position other) {
            return Long.compare(value, other.value);
        }

        @Override
        public boolean equals(Object other) {
            return other instanceof Position && value == ((Position) other).value;
        }

        @Override
        public int hashCode() {
            return Long.hashCode(value);
        }

        @Override
        public String toString() {
            return "Position " + value;
        }

        /** Eight bytes, which sort as positions do. */
        public byte[] identity() {
            return ByteBuffer.allocate(8).putLong(value).array();
        }
    }

    /** What is at a position. */
    public static class Entry {
        public final Position position;
        public final byte[] data;

        public Entry(Position position, byte[] data) {
            this.position = position;
            this.data = data;
        }
    }

    /** A read came to nothing. */
    public static class OperationFailedException extends Exception {
        private static final long serialVersionUID = 1;

        public OperationFailedException(String message) {
            super(message);
        }

        public OperationFailedException(String message, Throwable cause) {
            super(message, cause);
        }
    }

    /** A writer is of no use any more: another one has taken over, or nobody knows what became of a write. */
    public static class WriterFailedException extends Exception {
        private static final long serialVersionUID = 1;

        public WriterFailedException(String message) {
            super(message);
        }

        public WriterFailedException(String message, Throwable cause) {
            super(message, cause);
        }
    }

    /** Reads a log. */
    public static class Reader {
        private final MasterLog log;

        public Reader(Log log) {
            this.log = log.log;
        }

        /** The entries from one position to another, both included. */
        public List<Entry> read(Position from, Position to, long timeout, TimeUnit unit)
                throws TimeoutException, OperationFailedException {
            long ms = unit.toMillis(timeout);
            try {
                if (from.value < log.beginning(ms)) {
                    throw new OperationFailedException("Bad read range (truncated position)");
                }
                List<Entry> entries = new ArrayList<>();
                log.read(from.value, to.value, ms).forEach((at, data) -> entries.add(new Entry(new Position(at), data)));
                boolean hasLast = !entries.isEmpty() && entries.get(entries.size() - 1).position.equals(to);
                if (to.value < from.value || !hasLast && to.value > log.ending(ms)) {
                    throw new OperationFailedException("Bad read range (past end of log)");
                }
                return entries;
            } catch (SocketTimeoutException e) {
                throw timeout(e);
            } catch (IOException e) {
                throw new OperationFailedException(e.getMessage(), e);
            }
        }

        public Position beginning() {
            return position(() -> log.beginning(TIMEOUT_MS));
        }

        public Position ending() {
            return position(() -> log.ending(TIMEOUT_MS));
        }

        /** Since Mesos 1.5. There is nothing to catch up with: the masters have everything. */
        public Position catchup(long timeout, TimeUnit unit) throws TimeoutException, OperationFailedException {
            try {
                return new Position(log.ending(unit.toMillis(timeout)));
            } catch (SocketTimeoutException e) {
                throw timeout(e);
            } catch (IOException e) {
                throw new OperationFailedException(e.getMessage(), e);
            }
        }
    }

    /** Writes to a log; the newest of all writers alone may. */
    public static class Writer {
        private final MasterLog.Turn turn;

        /** {@code retries} of libmesos: here a write is tried until its time is over. */
        public Writer(Log log, long timeout, TimeUnit unit, int retries) {
            try {
                turn = log.log.take(unit.toMillis(timeout) * Math.max(1, retries));
            } catch (IOException e) {
                throw new IllegalStateException("cannot create a log writer: " + e.getMessage(), e);
            }
        }

        public Position append(byte[] data, long timeout, TimeUnit unit) throws TimeoutException, WriterFailedException {
            return written(() -> turn.append(data, unit.toMillis(timeout)));
        }

        /** Removes every entry before a position. */
        public Position truncate(Position to, long timeout, TimeUnit unit) throws TimeoutException, WriterFailedException {
            return written(() -> turn.truncate(to.value, unit.toMillis(timeout)));
        }
    }

    private interface Asked {
        long position() throws IOException;
    }

    private static Position position(Asked asked) {
        try {
            return new Position(asked.position());
        } catch (IOException e) {
            throw new IllegalStateException("cannot read the log: " + e.getMessage(), e);
        }
    }

    private static Position written(Asked asked) throws TimeoutException, WriterFailedException {
        try {
            long position = asked.position();
            if (position < 0) {
                throw new WriterFailedException("Exclusive write promise lost");
            }
            return new Position(position);
        } catch (SocketTimeoutException e) {
            throw timeout(e);
        } catch (IOException e) {
            throw new WriterFailedException(e.getMessage(), e);
        }
    }

    private static TimeoutException timeout(SocketTimeoutException late) {
        TimeoutException timeout = new TimeoutException(late.getMessage());
        timeout.initCause(late);
        return timeout;
    }
}
