// Waits for 50 ms in one way after another, and prints its monotonic clock before and after each, in ns.
public class Waits {
    public static synchronized void main(String[] arguments) throws Exception {
        for (int round = 0; ; round++) {
            long before = System.nanoTime();
            switch (round % 3) {
                case 0 -> Thread.sleep(50);
                case 1 -> Waits.class.wait(50);
                default -> java.util.concurrent.locks.LockSupport.parkNanos(50_000_000);
            }
            System.out.println(before + " " + System.nanoTime());
        }
    }
}
