import java.io.File;
import java.util.concurrent.locks.LockSupport;

/** The driver's orders to an application. See driver.py. */
final class Orders {
    private Orders() {}

    /** Returns whether the order was given, and removes it. */
    static boolean take(String order) {
        return new File(order).delete();
    }

    /** Blocks while the order "stall" is in force. Returns whether it was. */
    static boolean stall() {
        File order = new File("stall");
        if (!order.exists()) {
            return false;
        }
        System.out.println("stalled");
        while (order.exists()) {
            LockSupport.parkNanos(100_000_000);
        }
        return true;
    }
}
