import java.io.File;
import java.util.concurrent.locks.LockSupport;

/** The control files through which driver.py directs an application. */
final class Orders {
    private Orders() {}

    /** Deletes a control file, and returns whether it existed. */
    static boolean take(String order) {
        return new File(order).delete();
    }

    /** Blocks while the control file "stall" exists. Returns whether it existed. */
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
