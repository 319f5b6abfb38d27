package tepui.mesos;

import java.io.IOException;
import java.nio.BufferUnderflowException;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/**
 * A protobuf message that is read by field numbers. The envelopes of the v1 API (Call, Event) are
 * read so, since old mesos jars have no classes for them; what they carry has the same numbers in
 * v0 and v1, and is left to the jar's own classes, which keep fields that they do not know.
 *
 * <p>Protobuf's own classes are not named here, nor anywhere in the driver: each framework has them in a package of
 * its choice.
 */
public final class Fields {
    /** How the value of a field is written. */
    private static final int VARINT = 0, EIGHT_BYTES = 1, LENGTH_FIRST = 2, FOUR_BYTES = 5;
    private static final byte[] NOTHING = {};

    private final byte[] message;
    private final Map<Integer, List<byte[]>> values = new HashMap<>(); // of messages, strings and bytes
    private final Map<Integer, Long> numbers = new HashMap<>();

    public Fields(byte[] message) throws IOException {
        this.message = message;
        ByteBuffer in = ByteBuffer.wrap(message).order(ByteOrder.LITTLE_ENDIAN);
        try {
            while (in.hasRemaining()) {
                long tag = varint(in);
                read((int) (tag >>> 3), (int) tag & 7, in);
            }
        } catch (BufferUnderflowException e) {
            throw new IOException("truncated protobuf message", e);
        }
    }

    /** Those of a message that has just been written. */
    static Fields of(byte[] written) {
        try {
            return new Fields(written);
        } catch (IOException e) {
            throw new AssertionError(e);
        }
    }

    private void read(int number, int type, ByteBuffer in) throws IOException {
        switch (type) {
            case VARINT:
                numbers.put(number, varint(in));
                break;
            case EIGHT_BYTES:
                numbers.put(number, in.getLong());
                break;
            case FOUR_BYTES:
                numbers.put(number, (long) in.getInt());
                break;
            case LENGTH_FIRST: {
                long length = varint(in);
                if (length < 0 || length > in.remaining()) {
                    throw new BufferUnderflowException();
                }
                byte[] value = new byte[(int) length];
                in.get(value);
                values.computeIfAbsent(number, it -> new ArrayList<>()).add(value);
                break;
            }
            default:
                throw new IOException("unsupported wire type " + type + " in a protobuf message");
        }
    }

    private static long varint(ByteBuffer in) throws IOException {
        long value = 0;
        for (int shift = 0; shift < Long.SIZE; shift += 7) {
            byte next = in.get();
            value |= (next & 0x7fL) << shift;
            if (next >= 0) {
                return value;
            }
        }
        throw new IOException("malformed varint in a protobuf message");
    }

    /** The whole message, as it came. */
    public byte[] bytes() {
        return message;
    }

    public boolean has(int number) {
        return values.containsKey(number) || numbers.containsKey(number);
    }

    /** All values of a repeated field of messages, strings or bytes. */
    public List<byte[]> all(int number) {
        return values.getOrDefault(number, Collections.emptyList());
    }

    /** The value of such a field; empty if it is not set. */
    public byte[] get(int number) {
        List<byte[]> all = all(number);
        return all.isEmpty() ? NOTHING : all.get(all.size() - 1);
    }

    public String text(int number) {
        return new String(get(number), StandardCharsets.UTF_8);
    }

    public Fields message(int number) throws IOException {
        return new Fields(get(number));
    }

    /** The value of a field of whole numbers, enum values or truths; 0 if it is not set. */
    public long number(int number) {
        return numbers.getOrDefault(number, 0L);
    }
}
